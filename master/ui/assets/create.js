// The app editor: keeps the form and the JSON in sync, validates the definition and submits it.
import { encode, send } from './api.js';
import { act, offerRemedy } from './outcome.js';
import * as paths from './paths.js';
import {
  completeContainer,
  differences,
  isSingleApp,
  listOf,
  networkMode,
  read,
  suggestId,
  write,
} from './definition.js';
import { all, ask, clearErrors, confirm, element, one, showError } from './dom.js';
import { showPlacement } from './placement.js';

/** @typedef {import('./api.js').Failure} Failure */

const TYPING_MS = 300;
/** Keys that the API adds to a definition. */
const READ_ONLY = [
  'version',
  'versionInfo',
  'tasks',
  'tasksStaged',
  'tasksRunning',
  'tasksHealthy',
  'tasksUnhealthy',
  'deployments',
  'lastTaskFailure',
  'taskStats',
  'readinessCheckResults',
  'ports',
];
/** The list that edits each part of a definition, for the paths in errors. */
const LIST_AT = {
  'container.portMappings': 'ports',
  portDefinitions: 'ports',
  'container.volumes': 'volumes',
  healthChecks: 'healthChecks',
};

const form = one('#editor');
const texts = JSON.parse(form.dataset.texts);
/**
 * The ID of the app that is being edited.
 * @type {string | undefined}
 */
const edited = form.dataset.edited;
const isPrivate = 'private' in form.dataset && !edited;
const editedPath = ('pod' in form.dataset ? paths.PutPod : paths.PutApp)(edited?.slice(1) ?? '');
/** @param {string} name @param {ParentNode} [within] */
const field = (name, within = form) => one(`[name="${CSS.escape(name)}"]`, within);
const json = field('@json');
const singleFields = all('.as-form [name]:not([name^="@"])', form);

/** @type {any} */
let app = { id: '', cpus: 0.1, mem: 128, instances: 1, ...(isPrivate && { networks: [{ mode: 'container' }] }) };
/**
 * The edited app as it was loaded.
 * @type {any}
 */
let original;
let imageType = 'DOCKER';
let [isDirty, typingTimer, validations] = [false, 0, 0];
/**
 * Each field's text and the value that it stands for, because the text is lossy.
 * @type {WeakMap<Element, { text: string, value: any }>}
 */
const shown = new WeakMap();
/**
 * Each row's item as it was loaded.
 * @type {WeakMap<Element, any>}
 */
const items = new WeakMap();

/** @param {any} input */
function valueOf(input) {
  if (input.type === 'checkbox') return input.checked || undefined;
  const [before, text] = [shown.get(input), input.value.trim()];
  if (before?.text === input.value) return before?.value;
  if (text === '') return undefined;
  /** @type {string[]} */
  const parts = text
    .split(',')
    .map((/** @type {string} */ part) => part.trim())
    .filter(Boolean);
  switch (input.dataset.format) {
    case 'text':
      return text;
    case 'percent':
      return `${text}%`;
    case 'commas':
      return parts;
    case 'words':
      return parts.map((part) => part.split(/\s+/));
    case 'uris':
      return parts.map((uri) => before?.value?.find?.((/** @type {any} */ item) => item.uri === uri) ?? { uri });
    default:
      return input.type === 'number' ? Number(text) : input.value;
  }
}

/** @param {any} input @param {any} value */
function show(input, value) {
  if (input.type === 'checkbox') return Object.assign(input, { checked: Boolean(value) });
  const describe = (/** @type {any} */ part) => (Array.isArray(part) ? part.join(' ') : (part?.uri ?? part));
  const text = Array.isArray(value) ? value.map(describe).join(', ') : String(value ?? '');
  if (input.options && text && ![...input.options].some((option) => option.value === text)) input.add(new Option(text));
  if (text || !input.options) input.value = input.dataset.format === 'percent' ? text.replace('%', '') : text;
  return value === undefined ? shown.delete(input) : shown.set(input, { text: input.value, value });
}

/** Hides the fields whose condition on another field does not hold. */
function showApplicable() {
  for (const target of all('[data-when]', form)) {
    const [, name, negation, values] = /^(.+?)(!?)=(.*)$/.exec(target.dataset.when) ?? [];
    const source = field(name, name.startsWith('@') ? form : target.closest('.item'));
    target.hidden =
      values.split('|').includes(String(source.type === 'checkbox' ? source.checked : source.value)) ===
      Boolean(negation);
  }
}

/** @param {HTMLElement} list @param {any} [item] */
function addRow(list, item = {}) {
  const row = list.appendChild(one('template', list).content.firstElementChild.cloneNode(true));
  items.set(row, item);
  all('[name]', row).forEach((input) => show(input, read(item, input.name)));
  return row;
}

/** Returns the network of the app's group, if the user's role is for groups. The shared bridge needs a grant. */
function groupNetwork() {
  const group = String(app.id ?? '').split('/').filter(Boolean).slice(0, -1);
  return isPrivate && group.length ? `${group.join('.')}.bridge` : '';
}

/** @param {any} list */
function storeList(list) {
  const rows = all('.item', list).map((row) => {
    const item = structuredClone(items.get(row));
    all('[name]', row).forEach((input) =>
      write(item, input.name, input.closest('.field').hidden ? undefined : valueOf(input)),
    );
    return item;
  });
  listOf(list.dataset.list).store(app, rows, {
    mode: field('@network').value,
    name: field('@networkName').value.trim() || groupNetwork(),
  });
}

/**
 * Applies the change of one field or list to the definition.
 * @param {any} target
 */
function store(target) {
  showApplicable();
  const isAboutNetwork = /^(@network|container\.docker\.image)/.test(target.name ?? '') || (isPrivate && target.name === 'id');
  if (target.name === '@autoscale') {
    const defaults = { MIN: '1', MAX: String(Math.max(4, app.instances ?? 1)), CPU: '70%' };
    for (const name of Object.keys(app.labels ?? {}))
      if (name.startsWith('BRAMBLE_AUTOSCALE_')) write(app, `labels.${name}`, undefined);
    if (target.checked)
      Object.entries(defaults).forEach(([name, value]) => write(app, `labels.BRAMBLE_AUTOSCALE_${name}`, value));
    showDefinition();
  } else if (singleFields.includes(target)) write(app, target.name, valueOf(target));
  // A definition has either a shell command or arguments.
  if (target.name === 'cmd' && app.cmd) delete app.args;
  const list = isAboutNetwork ? one('[data-list=ports]') : target.closest('[data-list]');
  if (list) storeList(list);
  completeContainer(app, imageType);
  json.value = JSON.stringify(app, null, 2);
}

function showDefinition() {
  imageType = (app.container?.docker && app.container.type) || 'DOCKER';
  one('#form').disabled = !isSingleApp(app);
  if (!isSingleApp(app)) return Object.assign(one('#json'), { checked: true });
  singleFields.forEach((input) => show(input, read(app, input.name)));
  if (Array.isArray(app.args) && app.args.length) field('cmd').placeholder = app.args.join(' ');
  show(field('@network'), networkMode(app));
  show(field('@networkName'), app.networks?.[0]?.name);
  show(field('@autoscale'), app.labels?.BRAMBLE_AUTOSCALE_MAX);
  for (const list of all('[data-list]', form)) {
    all('.item', list).forEach((row) => row.remove());
    listOf(list.dataset.list)
      .load(app)
      .forEach((item) => addRow(list, item));
  }
  return showApplicable();
}

/** @param {any} definition */
function load(definition) {
  app = definition;
  json.value = JSON.stringify(app, null, 2);
  showDefinition();
}

/**
 * Returns the visible field for the path of an error, such as `/container/volumes(0)/containerPath`.
 * @param {string} path
 */
function fieldAt(path) {
  if (!one('#form').checked) return null;
  const name = path.slice(1).replaceAll('/', '.');
  const [, list, index, rest] = /^(.+)\((\d+)\)\.(.+)$/.exec(name) ?? [];
  const row = all(`[data-list="${Object(LIST_AT)[list]}"] .item`)[Number(index)];
  const found = row ? field(rest, row) : singleFields.find((input) => input.name === name);
  return found?.offsetParent ? found : null;
}

/** @param {Failure | undefined} failure */
function showFailure(failure) {
  clearErrors(form);
  const unplaced = failure?.fields.filter(({ path, message }) => !(fieldAt(path) && showError(fieldAt(path), message)));
  const rest = unplaced?.map(({ path, message }) => (path === '/' ? message : `${path}: ${message}`)).join('\n');
  one('#summary').hidden = !failure;
  one('#summary span').textContent = failure?.fields.length ? rest || texts.fix : failure?.message;
  void offerRemedy(one('#summary span'), failure);
}

/**
 * Checks what needs no request.
 * @param {boolean} isFinal Whether missing values are errors. @returns {Failure | undefined}
 */
function check(isFinal) {
  if (json.validationMessage && !json.validity.valueMissing) return { message: json.validationMessage, fields: [] };
  if (!isSingleApp(app)) return undefined;
  const id = String(app.id ?? '');
  const fields = [];
  const names = all('[data-list=env] .item [name=name]', form).map((input) => input.value.trim());
  const repeated = names.find((name, index) => name && names.indexOf(name) < index);
  if (repeated) fields.push({ path: `/env/${repeated}`, message: texts.duplicate });
  if (isFinal && !app.container?.docker?.image && !app.cmd && !app.args)
    fields.push({ path: '/container/docker/image', message: texts.missingImage });
  if (isFinal && !id) fields.push({ path: '/id', message: texts.missingId });
  if (id && (isFinal ? suggestId(id) !== id.replace(/\/$/, '') : /[^a-z0-9./-]/.test(id))) {
    fields.push({ path: '/id', message: texts.invalidId.replace('{id}', suggestId(id)) });
  }
  return fields.length ? { message: '', fields } : undefined;
}

/** Returns the method and the path that store the definition. */
function target() {
  if (edited) return ['PUT', `${editedPath}?partialUpdate=false`];
  if (Array.isArray(app)) return ['PUT', `${paths.PutApps()}?`];
  const path = app.containers ? paths.CreatePod() : isSingleApp(app) ? paths.CreateApp() : paths.CreateGroup('');
  return ['POST', `${path}?`];
}

/** Validates the definition with a dry run, and shows where its instances would run. */
async function validate() {
  const [run, [method, path]] = [++validations, target()];
  const canRun = isSingleApp(app) && !check(true);
  const { value, failure } = canRun
    ? await send(method, `${path}&dryRun=true`, json.value)
    : { value: undefined, failure: check(false) };
  if (run !== validations) return;
  showFailure(failure);
  showPlacement(value, app);
}

function changed() {
  isDirty = true;
  clearTimeout(typingTimer);
  typingTimer = setTimeout(validate, TYPING_MS);
}

/** Returns the edited app as the server has it. */
async function fetchEdited() {
  const { value, failure } = await send('GET', `${editedPath}?embed=none`);
  if (failure) showFailure(failure);
  return value?.app ?? value;
}

/** @param {any} definition */
const writable = (definition) =>
  Object.fromEntries(Object.entries(structuredClone(definition)).filter(([key]) => !READ_ONLY.includes(key)));

/** Shows what saving would change, and resolves to whether the user has agreed. */
async function review() {
  const current = await fetchEdited();
  if (!current) return false;
  // Keep an instance count that another user or autoscaling has set.
  if (app.instances === original.instances && app.instances !== current.instances)
    load({ ...app, instances: current.instances });
  const isOutdated =
    differences(writable(original), { ...writable(current), instances: original.instances }).length > 0;
  if (
    isOutdated &&
    !(await confirm({ title: edited ?? '', text: texts.overwrite, label: texts.save, isDestructive: true }))
  )
    return false;
  const rows = differences(writable(current), app).map(({ path, before, after }) => {
    const row = element('li', '', '');
    row.append(
      element('b', '', path),
      ...(before ? [element('del', 'bad', before)] : []),
      ...(after ? [element('ins', 'ok', after)] : []),
    );
    return row;
  });
  one('#review .diff').replaceChildren(...(rows.length ? rows : [element('li', 'muted', texts.unchanged)]));
  return ask(one('#review'));
}

async function importText() {
  const text = field('@compose');
  if (/^["']?(services|include)["']?\s*:/m.test(text.value)) {
    sessionStorage.setItem('project', JSON.stringify({ name: field('@project').value.trim(), text: text.value }));
    isDirty = false;
    return location.assign('/ui/compose');
  }
  const query = new URLSearchParams({ project: field('@project').value.trim(), requireImages: 'true' });
  const { value, failure } = await send('POST', `${paths.Translate()}?${query}`, text.value, 'text/plain');
  showFailure(undefined);
  if (!value) return failure && showError(text, failure.message);
  one('#notes').hidden = !value.notes.length;
  one('#notes ul').replaceChildren(...value.notes.map((/** @type {string} */ note) => element('li', '', note)));
  one('#form').checked = true;
  json.setCustomValidity('');
  load(value.definition);
  return changed();
}

async function submit() {
  if (one('#compose')?.checked) return importText();
  clearTimeout(typingTimer);
  validations++;
  let failure = check(true);
  if (!failure && (!edited || (await review()))) {
    const [method, path] = target();
    const result = await act(one('h1').textContent, method, path, json.value);
    failure = result.failure;
    if (result.value) {
      isDirty = false;
      const id = edited ?? ((isSingleApp(app) || app.containers) && result.value.id);
      return location.assign(id ? `/ui/apps${encode(id)}` : '/ui/apps');
    }
  }
  showFailure(failure);
  return one('[aria-invalid]', form)?.focus();
}

form.oninput = (/** @type {any} */ { target: input }) => {
  if (input === json) {
    try {
      const parsed = JSON.parse(json.value);
      if (!parsed || typeof parsed !== 'object') throw new SyntaxError('expected { … }');
      app = parsed;
      showDefinition();
      json.setCustomValidity('');
    } catch (error) {
      json.setCustomValidity(String(error));
      // Editing a field would replace this text with the last valid definition.
      one('#form').disabled = true;
    }
  } else if (input.closest('.as-form')) store(input);
  else return;
  changed();
};
form.onclick = (/** @type {any} */ { target: clicked }) => {
  const [button, list] = [clicked.closest('button'), clicked.closest('[data-list]')];
  if (!button || !list) return;
  if ('remove' in button.dataset) {
    button.closest('.item').remove();
    one('[data-add]', list).focus();
    store(list);
    changed();
  } else {
    const row = addRow(list);
    showApplicable();
    one('.field:not([hidden]) [name]', row).focus();
  }
};
form.onsubmit = async (/** @type {Event} */ event) => {
  event.preventDefault();
  if (form.ariaBusy) return;
  form.ariaBusy = 'true';
  await submit();
  form.ariaBusy = null;
};
one('#import').onclick = importText;
addEventListener('beforeunload', (event) => isDirty && event.preventDefault());

if (edited) {
  original = await fetchEdited();
  form.inert = !original;
  field('id').readOnly = true;
}
load(original ? writable(original) : app);
form.hidden = false;
if (original || !edited) await validate();
