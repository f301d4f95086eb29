// Handles buttons, dialogs, menus and filters. See components/action.rs and components/form.rs.
import { failureOf } from './api.js';
import { all, clearErrors, confirm, one, showError } from './dom.js';
import { act, deferOutcomes, offerRemedy, showFailure } from './outcome.js';
import { loadParts, replaceUrl } from './live.js';

/** @typedef {import('./api.js').Failure} Failure */

const TYPING_MS = 150;

/**
 * Fills a form's JSON template with its values.
 * @param {any} template @param {FormData} values @param {null} [empty] The value of an empty field. @returns {any}
 */
function fill(template, values, empty) {
  if (Array.isArray(template)) return template;
  if (template && typeof template === 'object') {
    return Object.fromEntries(Object.entries(template).map(([key, value]) => [fill(key, values), fill(value, values, empty)]));
  }
  const [, kind, name] = /^\{([+?*@]?)([\w-]+)\}$/.exec(template) ?? [];
  if (!name) return template;
  const text = String(values.get(name) ?? '');
  if (kind === '?') return text !== '';
  const lines = text.split('\n').flatMap((line) => line.trim() || []);
  if (kind === '*') return lines;
  if (kind === '@') return lines.map((line) => ({ node: line.split(':')[0], path: line.replace(/^[^:]*:/, '') }));
  if (text === '') return empty;
  return kind === '+' ? Number(text) : text;
}

/**
 * Performs an action, and after a success opens the page that its control names, if any.
 * @param {HTMLElement} control @param {Parameters<typeof act>} action
 */
async function actAndLeave({ dataset: { then } }, ...action) {
  const next = location.pathname === then ? undefined : then;
  deferOutcomes(Boolean(next));
  const result = await act(...action);
  if (result.value && next) location.assign(next);
  else deferOutcomes(false);
  return result;
}

/** @param {HTMLButtonElement} button @param {boolean} [alwaysAsks] */
export async function perform(button, alwaysAsks = false) {
  const { method = '', path = '', body, subject, confirm: text = '', destructive } = button.dataset;
  const label = (button.textContent ?? '').replace(/…$/, '');
  const title = subject ? `${label}: ${subject}` : label;
  const question = { title, text, label, isDestructive: destructive !== undefined };
  if (button.ariaBusy || ((text || alwaysAsks) && !(await confirm(question)))) return;
  button.ariaBusy = 'true';
  const dated = body?.replace('"date":"{now}"', `"date":"${new Date().toISOString()}"`);
  const { failure } = await actAndLeave(button, title, method, path, dated);
  button.ariaBusy = null;
  if (failure) showFailure(title, failure);
}

/**
 * Repeats an error as a notice if the action has removed the row that had its dialog, or does so soon.
 * @param {HTMLFormElement} form @param {string} title @param {Failure} failure
 */
function notifyOnRemoval(form, title, failure) {
  const check = () => {
    if (form.isConnected && dialog?.open !== false) return;
    observer.disconnect();
    showFailure(title, failure);
  };
  const observer = new MutationObserver(check);
  const dialog = form.closest('dialog');
  if (dialog) observer.observe(document.body, { childList: true, subtree: true });
  dialog?.addEventListener('close', () => observer.disconnect(), { once: true });
  form.addEventListener('submit', () => observer.disconnect(), { once: true });
  check();
}

/** @param {HTMLFormElement} form @param {Failure} failure */
function showInForm(form, failure) {
  const fields = failure.fields.map(({ path, message }) => [
    one(`.field [name="${CSS.escape(path.split('/').pop() ?? '')}"]`, form),
    message,
  ]);
  if (fields.length && fields.every(([field]) => field))
    fields.forEach(([field, message]) => showError(field, message));
  else void offerRemedy(showError(form, failure.message), failure);
}

/**
 * Saves the response to a form as a file. The browser would show an error as a page of JSON.
 * @param {HTMLFormElement} form
 */
async function download(form) {
  const fields = new URLSearchParams(/** @type {any} */ (new FormData(form)));
  const request = form.method === 'post' ? fetch(form.action, { method: 'POST', body: fields }) : fetch(`${form.action}?${fields}`);
  clearErrors(form);
  const response = await request.catch(() => null);
  const content = response?.ok ? await response.blob().catch(() => null) : null;
  if (!content) return showInForm(form, await failureOf(response?.ok ? null : response));
  const href = URL.createObjectURL(content);
  return Object.assign(document.createElement('a'), { href, download: form.dataset.download }).click();
}

/** @param {HTMLFormElement} form */
async function submit(form) {
  if (form.ariaBusy) return;
  const { method = '', path = '', body = '' } = form.dataset;
  const values = new FormData(form);
  const url = path.replace(/\{(\w+)\}/g, (_, name) => encodeURIComponent(String(values.get(name))));
  const title = form.closest('dialog')?.ariaLabel ?? one('h1').textContent;
  const filled = () => JSON.stringify(fill(JSON.parse(body), values, /[?&]merge=true/.test(path) ? null : undefined));
  const raw = /^"\{=(\w+)\}"$/.exec(body)?.[1];
  clearErrors(form);
  form.ariaBusy = 'true';
  const { value, failure } = await actAndLeave(form, title, method, url, raw ? String(values.get(raw)) : filled());
  form.ariaBusy = null;
  if (failure) {
    const named = Array.from(path.matchAll(/\{(\w+)\}/g), ([, name]) => name);
    const slashed = named.find((name) => String(values.get(name)).includes('/'));
    if (slashed && failure.message === 'URI not found')
      failure.fields = [{ path: slashed, message: one('#notice').dataset.hasSlash }];
    notifyOnRemoval(form, title, failure);
    showInForm(form, failure);
  }
  if (!value) return;
  const output = one('output', form);
  form.reset();
  if (output) output.textContent = value[output.dataset.result];
  else /** @type {any} */ (form.closest('dialog'))?.close();
}

/** @param {string} id @param {Record<string, any>} values */
export function openDialog(id, values) {
  const dialog = one(`dialog#${CSS.escape(id)}`);
  const form = one('form', dialog);
  form?.reset();
  clearErrors(dialog);
  all('output', dialog).forEach((output) => {
    output.textContent = '';
  });
  for (const [name, value] of Object.entries(values)) {
    const field = one(`[name="${CSS.escape(name)}"]:not([type=password])`, dialog);
    if (field) field[field.type === 'checkbox' ? 'checked' : 'value'] = value;
  }
  dialog.showModal();
  loadParts(true);
}

/** @param {HTMLFormElement} form */
function filter(form) {
  const url = new URL(location.href);
  url.searchParams.delete('page');
  for (const [name, value] of new FormData(form))
    value ? url.searchParams.set(name, String(value)) : url.searchParams.delete(name);
  if (form.querySelector('[type=datetime-local]')) url.searchParams.set('offset', String(-new Date().getTimezoneOffset()));
  replaceUrl(url);
}

/** @param {Element | null} [except] */
function closeMenus(except) {
  for (const menu of all('.menu[open]').filter((menu) => menu !== except)) {
    if (menu.contains(document.activeElement)) one('summary', menu).focus();
    menu.open = false;
  }
}

export function handleActions() {
  document.addEventListener('click', (event) => {
    /** @type {any} */
    const control = event.target instanceof Element && event.target.closest('button, a, summary');
    closeMenus(control?.matches?.('summary') ? control.parentElement : null);
    if (!control) return;
    if (control.dataset.method) void perform(control);
    else if (control.dataset.open) openDialog(control.dataset.open, JSON.parse(control.dataset.values ?? '{}'));
    else if ('close' in control.dataset) control.closest('dialog').close();
    else if ('replace' in control.dataset && !event.ctrlKey && !event.metaKey) {
      event.preventDefault();
      replaceUrl(control.href);
    }
  });
  document.addEventListener('keydown', ({ key }) => key === 'Escape' && closeMenus());
  document.addEventListener('submit', (event) => {
    const form = /** @type {HTMLFormElement} */ (event.target);
    if (!form.matches('[data-method], [data-filter], [data-download]')) return;
    event.preventDefault();
    if (form.dataset.method) void submit(form);
    else if (form.dataset.download) void download(form);
    else filter(form);
  });
  let typingTimer = 0;
  document.addEventListener('input', ({ target }) => {
    const { form } = /** @type {HTMLInputElement} */ (target);
    if (!form?.matches('[data-filter]')) return;
    clearTimeout(typingTimer);
    typingTimer = setTimeout(() => filter(form), target instanceof HTMLSelectElement ? 0 : TYPING_MS);
  });
}
