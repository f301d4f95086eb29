// Handles buttons, dialogs, menus and filters. See components/action.rs and components/form.rs.
import { encode, send } from './api.js';
import { all, clearErrors, confirm, notify, one, showError } from './dom.js';
import { loadParts, replaceUrl } from './live.js';

const TYPING_MS = 150;

/**
 * Fills a form's JSON template with its values.
 * @param {any} template @param {FormData} values @returns {any}
 */
function fill(template, values) {
  if (template && typeof template === 'object') {
    return Object.fromEntries(Object.entries(template).map(([key, value]) => [fill(key, values), fill(value, values)]));
  }
  const [, kind, name] = /^\{([+?]?)([\w-]+)\}$/.exec(template) ?? [];
  if (!name) return template;
  const text = String(values.get(name) ?? '');
  if (kind === '?') return text !== '';
  if (text === '') return undefined;
  return kind === '+' ? Number(text) : text;
}

/**
 * A request to all nodes has a message for each node on which it failed.
 * @param {any} value
 */
function problemsIn(value) {
  const failed = Array.isArray(value) ? value.filter((item) => item?.host && item.message) : [];
  return failed.map(({ host, message }) => `${host}: ${message}`).join('\n');
}

function succeeded() {
  notify(one('#notice').dataset.done, false);
  loadParts(true);
}

/** @param {HTMLButtonElement} button */
async function perform(button) {
  const { method = '', path = '', body, subject, confirm: text, destructive, then } = button.dataset;
  const label = (button.textContent ?? '').replace(/…$/, '');
  const title = subject ? `${label}: ${subject}` : label;
  if (button.ariaBusy || (text && !(await confirm({ title, text, label, isDestructive: destructive !== undefined }))))
    return;
  button.ariaBusy = 'true';
  const { value, failure } = await send(method, path, body);
  button.ariaBusy = null;
  if (failure) notify(failure.message);
  else if (problemsIn(value)) notify(problemsIn(value));
  else if (value && then && location.pathname !== then) location.assign(then);
  else if (value) succeeded();
}

/**
 * Repeats an error as a notice if the action has removed the row that had its dialog, or does so soon.
 * @param {HTMLFormElement} form @param {string} message
 */
function notifyOnRemoval(form, message) {
  const check = () => {
    if (form.isConnected) return;
    observer.disconnect();
    notify(message);
  };
  const observer = new MutationObserver(check);
  const dialog = form.closest('dialog');
  if (dialog) observer.observe(document.body, { childList: true, subtree: true });
  dialog?.addEventListener('close', () => observer.disconnect(), { once: true });
  check();
}

/** @param {HTMLFormElement} form */
async function submit(form) {
  if (form.ariaBusy) return;
  const { method = '', path = '', body = '' } = form.dataset;
  const values = new FormData(form);
  const url = path.replace(/\{(\w+)\}/g, (_, name) => encode(String(values.get(name))));
  const raw = /^"\{=(\w+)\}"$/.exec(body)?.[1];
  clearErrors(form);
  form.ariaBusy = 'true';
  const { value, failure } = await send(
    method,
    url,
    raw ? String(values.get(raw)) : JSON.stringify(fill(JSON.parse(body), values)),
  );
  form.ariaBusy = null;
  if (failure) {
    const fields = failure.fields.map(({ path, message }) => [
      one(`.field [name="${CSS.escape(path.split('/').pop() ?? '')}"]`, form),
      message,
    ]);
    notifyOnRemoval(form, failure.message);
    if (fields.length && fields.every(([field]) => field))
      fields.forEach(([field, message]) => showError(field, message));
    else showError(form, failure.message);
  }
  if (!value) return;
  const output = one('output', form);
  form.reset();
  if (output) output.textContent = value[output.dataset.result];
  else /** @type {any} */ (form.closest('dialog'))?.close();
  succeeded();
}

/** @param {HTMLElement} button */
function openDialog(button) {
  const dialog = one(`dialog#${button.dataset.open}`);
  const form = one('form', dialog);
  form?.reset();
  clearErrors(dialog);
  all('output', dialog).forEach((output) => {
    output.textContent = '';
  });
  for (const [name, value] of Object.entries(JSON.parse(button.dataset.values ?? '{}')))
    one(`[name=${name}]`, form).value = value;
  dialog.showModal();
  loadParts(true);
}

/** @param {HTMLFormElement} form */
function filter(form) {
  const url = new URL(location.href);
  url.searchParams.delete('page');
  for (const [name, value] of new FormData(form))
    value ? url.searchParams.set(name, String(value)) : url.searchParams.delete(name);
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
    else if (control.dataset.open) openDialog(control);
    else if ('close' in control.dataset) control.closest('dialog').close();
    else if ('replace' in control.dataset && !event.ctrlKey && !event.metaKey) {
      event.preventDefault();
      replaceUrl(control.href);
    }
  });
  document.addEventListener('keydown', ({ key }) => key === 'Escape' && closeMenus());
  document.addEventListener('submit', (event) => {
    const form = /** @type {HTMLFormElement} */ (event.target);
    if (!form.matches('[data-method], [data-filter]')) return;
    event.preventDefault();
    void (form.dataset.method ? submit(form) : filter(form));
  });
  let typingTimer = 0;
  document.addEventListener('input', ({ target }) => {
    const { form } = /** @type {HTMLInputElement} */ (target);
    if (!form?.matches('[data-filter]')) return;
    clearTimeout(typingTimer);
    typingTimer = setTimeout(() => filter(form), target instanceof HTMLSelectElement ? 0 : TYPING_MS);
  });
}
