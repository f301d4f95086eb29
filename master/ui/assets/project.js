// The editor of a Compose project: loads its source, shows the plan of an edit, and deploys it.
import { encode, send } from './api.js';
import { act, offerRemedy } from './outcome.js';
import * as paths from './paths.js';
import { all, ask, clearErrors, confirm, element, one, showError } from './dom.js';

/** @typedef {import('./api.js').Failure} Failure */
/** @typedef {Record<string, string>} Texts */
/** @typedef {{ files: Texts, composeFiles: string[], variables: Texts }} Source */
/**
 * @typedef {{ id: string, action: string, instancesBefore: number, instances: number, volumes: string[],
 *   namedVolumes?: string[], nodes?: string[], isJob?: boolean }} Change
 * @typedef {{ changes: Change[], notes: string[], warnings: string[] }} Plan
 */

const TONES = { create: 'ok', restart: 'warn', update: 'busy', scale: 'busy', remove: 'bad', unchanged: 'off' };

const form = one('#project');
const texts = JSON.parse(form.dataset.texts);
/** @type {string | undefined} */
const edited = form.dataset.edited;
/**
 * Each field's loaded value, because fields change line ends.
 * @type {WeakMap<Element, { shown: string, value: string }>}
 */
const loaded = new WeakMap();
/** Identifies the state of the project that the user has seen. */
let basis = '';
let isDirty = false;

/** @param {any} input @param {string} value */
function show(input, value) {
  input.value = value;
  loaded.set(input, { shown: input.value, value });
}

/** @param {any} input @returns {string} */
function valueOf(input) {
  const original = loaded.get(input);
  return original && original.shown === input.value ? original.value : input.value;
}

/** @param {HTMLElement} parent */
const addRow = (parent) => parent.appendChild(one('template', parent).content.firstElementChild.cloneNode(true));

/** @param {HTMLTextAreaElement} area @param {number} [marked] The line with an error. */
function numberLines(area, marked) {
  const gutter = area.previousElementSibling;
  if (!gutter?.matches('pre')) return;
  const numbers = area.value.split('\n').map((_, index) => `${index + 1}\n`);
  const end = marked ?? numbers.length + 1;
  const mark = element('b', '', numbers[end - 1] ?? '');
  // The empty lines make up for the text area's scroll bar.
  gutter.replaceChildren(numbers.slice(0, end - 1).join(''), mark, `${numbers.slice(end).join('')}\n\n`);
  gutter.scrollTop = area.scrollTop;
}

/** @param {string} list @param {string} name @param {string} value */
function addEntry(list, name, value) {
  const row = addRow(one(`[data-list=${list}]`));
  one('[name=name]', row).value = name;
  show(one('[name=value]', row), value);
}

/** @param {Source} source */
function load({ files, composeFiles, variables }) {
  composeFiles.forEach((name, index) => {
    const row = addRow(one('#compose-files'));
    const area = Object.assign(one('textarea', row), { id: `compose-${index}`, name });
    Object.assign(one('label', row), { htmlFor: area.id, textContent: name });
    show(area, files[name] ?? '');
    numberLines(area);
    area.oninput = () => numberLines(area);
    area.onscroll = () => area.previousElementSibling.scrollTo(0, area.scrollTop);
  });
  for (const [name, text] of Object.entries(files)) if (!composeFiles.includes(name)) addEntry('files', name, text);
  for (const [name, value] of Object.entries(variables)) addEntry('variables', name, value);
  revealValues();
}

/**
 * Returns the name and the field of each file or variable.
 * @param {string} list @returns {[string, any][]}
 */
function fieldsOf(list) {
  const areas = list === 'files' ? all('#compose-files textarea') : [];
  const rows = all(`[data-list=${list}] .item`);
  return [
    ...areas.map((area) => [area.name, area]),
    ...rows.map((row) => [one('[name=name]', row).value.trim().replace(/^\.\//, ''), one('[name=value]', row)]),
  ].map(([name, input]) => [name, input]);
}

/** @param {string} list */
const valuesOf = (list) => Object.fromEntries(fieldsOf(list).map(([name, input]) => [name, valueOf(input)]));

/** @param {HTMLTextAreaElement} area @param {number} line */
function selectLine(area, line) {
  const lines = area.value.split('\n');
  const end = lines.slice(0, line).join('\n').length;
  area.setSelectionRange(end - (lines[line - 1]?.length ?? 0), end);
  area.scrollTop = (area.scrollHeight * line) / lines.length - area.clientHeight / 2;
  numberLines(area, line);
}

/** @param {Failure | undefined} failure */
function showFailure(failure) {
  clearErrors(form);
  const { path = '', message = failure?.message ?? '' } = failure?.fields[0] ?? {};
  const [, file, line] = /^\/files\/(.*):(\d+)$/.exec(path) ?? [];
  const input = path === '/name' ? one('[name=project]') : new Map(fieldsOf('files')).get(file);
  one('#summary').hidden = !failure;
  one('#summary span').textContent = input ? texts.fix : message;
  if (!input) return void offerRemedy(one('#summary span'), failure);
  showError(input, line && !message.includes(`line ${line}:`) ? `line ${line}: ${message}` : message);
  input.focus();
  if (line) selectLine(input, Number(line));
}

/** Marks a name that is used twice, and returns whether there is one. */
function hasDuplicate() {
  const duplicates = ['files', 'variables'].flatMap((list) =>
    fieldsOf(list).filter(([name], index, fields) => fields.findIndex(([other]) => other === name) < index),
  );
  duplicates.forEach(([, input]) => showError(one('[name=name]', input.closest('.item')), texts.duplicate));
  return duplicates.length > 0;
}

/** @param {Change} change */
function describe({ id, action, instancesBefore, instances, volumes, namedVolumes = [], nodes = [], isJob }) {
  const effect = action !== 'remove' && !instancesBefore && instances ? 'create' : action;
  const details =
    effect === 'remove'
      ? [volumes.length && texts.retained, namedVolumes.length && texts.kept]
      : [
          instancesBefore && instances !== instancesBefore && `${instancesBefore} → ${instances}`,
          nodes.length && `${texts.node}: ${nodes.join(', ')}`,
        ];
  const row = element('li', 'row', '');
  row.append(
    element('b', '', id.split('/')[2]),
    element('span', `badge ${Object(TONES)[effect]}`, isJob && effect === 'create' ? texts.scheduled : texts[effect]),
    element('small', '', details.filter(Boolean).join(' ')),
  );
  return row;
}

/**
 * Resolves to whether the user has agreed to the plan.
 * @param {Plan} plan
 */
function review({ changes, notes, warnings }) {
  const remarks = [...warnings, ...notes];
  one('#plan').replaceChildren(...changes.map(describe));
  one('#notes').hidden = !remarks.length;
  one('#notes ul').replaceChildren(...remarks.map((note) => element('li', '', note)));
  return ask(one('#review'));
}

/**
 * Resolves to false if the project has changed, and the user does not want to replace that change.
 * @param {string} name
 */
async function isUpToDate(name) {
  const { value } = await send('GET', paths.GetProjectSource(name));
  if (!value || value.basis === basis) return true;
  const agrees = await confirm({ title: name, text: texts.overwrite, label: texts.review, isDestructive: true });
  if (agrees) basis = value.basis;
  return agrees;
}

async function submit() {
  showFailure(undefined);
  if (hasDuplicate() || (edited && !(await isUpToDate(edited)))) return undefined;
  const path = paths.EditProject(edited ?? one('[name=project]').value.trim().replaceAll('/', ' '));
  const body = JSON.stringify({ basis, files: valuesOf('files'), variables: valuesOf('variables') });
  const planned = await send('PUT', `${path}?dryRun=true`, body);
  if (!planned.value || !(await review(planned.value))) return showFailure(planned.failure);
  const { value, failure } = await act(one('h1').textContent, 'PUT', path, body);
  if (!value) return showFailure(failure);
  isDirty = false;
  return location.assign(`/ui/apps/${encode(value.changes[0].id.split('/')[1])}`);
}

function revealValues() {
  const { checked } = one('[name=show-values]');
  for (const row of all('[data-list=files] .item')) {
    const isEnvFile = /(^|[/.])env($|\.)/.test(one('[name=name]', row).value);
    one('[name=value]', row).classList.toggle('masked', isEnvFile && !checked);
  }
  const type = checked ? 'text' : 'password';
  all('[data-list=variables] [name=value]').forEach((input) => Object.assign(input, { type }));
}

form.oninput = (/** @type {any} */ { target }) => {
  if (target.name === 'show-values') revealValues();
  else isDirty = true;
};
form.onclick = (/** @type {any} */ { target }) => {
  const button = target.closest('[data-list] button');
  if (!button) return;
  const list = button.closest('[data-list]');
  isDirty = true;
  if ('remove' in button.dataset) {
    button.closest('.item').remove();
    one('[data-add]', list).focus();
  } else one('[name]', addRow(list)).focus();
  revealValues();
};
form.onsubmit = async (/** @type {Event} */ event) => {
  event.preventDefault();
  if (form.ariaBusy) return;
  form.ariaBusy = 'true';
  await submit();
  form.ariaBusy = null;
};
addEventListener('beforeunload', (event) => isDirty && event.preventDefault());

const empty = { files: {}, composeFiles: ['compose.yaml'], variables: {} };
if (edited) {
  const { value, failure } = await send('GET', paths.GetProjectSource(edited));
  showFailure(failure);
  if (value) {
    basis = value.basis;
    one('#no-source').hidden = Boolean(value.source);
    load(value.source ?? empty);
  }
} else {
  // The app editor hands a pasted Compose file over.
  const { name = '', text = '' } = JSON.parse(sessionStorage.getItem('project') ?? '{}');
  sessionStorage.removeItem('project');
  one('[name=project]').value ||= name;
  isDirty = text !== '';
  load({ ...empty, files: { 'compose.yaml': text } });
}
form.hidden = false;
