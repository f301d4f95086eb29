// DOM helpers: lookups, patching, times, errors and confirmations.

/**
 * Returns an element that the server always renders.
 * @param {string} selector @param {ParentNode} [within] @returns {any}
 */
export const one = (selector, within = document) => within.querySelector(selector);

/** @param {string} selector @param {ParentNode} [within] @returns {any[]} */
export const all = (selector, within = document) => [...within.querySelectorAll(selector)];

/** @param {string} tag @param {string} className @param {string} text */
export const element = (tag, className, text) =>
  Object.assign(document.createElement(tag), { className, textContent: text });

/** @param {string} html */
export const parse = (html) => new DOMParser().parseFromString(html, 'text/html');

/** Elements whose content a script manages. */
const KEPT = '[data-keep], [data-loaded]';

/**
 * Returns a key that distinguishes a node from its siblings.
 * @param {Node} node
 */
const keyOf = (node) =>
  node instanceof Element ? `${node.tagName} ${node.id} ${node.getAttribute('data-key')}` : node.nodeName;

/**
 * Makes `old` match `next`, but preserves focus, typed text and expanded sections.
 * @param {Element} old @param {Element} next
 */
function patch(old, next) {
  if (old.isEqualNode(next) || old.matches('dialog[open], #notice, #confirm')) return;
  const isLocal = (/** @type {string} */ name) =>
    name === 'open' || name === 'data-loaded' || (name === 'hidden' && old.matches('.banner'));
  for (const { name } of [...old.attributes]) if (!next.hasAttribute(name) && !isLocal(name)) old.removeAttribute(name);
  for (const { name, value } of next.attributes)
    if (old.getAttribute(name) !== value && !isLocal(name)) old.setAttribute(name, value);
  if (!old.matches(KEPT)) patchChildren(old, next);
}

/** @param {Element} old @param {Element} next */
export function patchChildren(old, next) {
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const node of [...old.childNodes].reverse()) {
    const key = keyOf(node);
    unused.get(key)?.push(node) ?? unused.set(key, [node]);
  }
  const wanted = [...next.childNodes].map((node) => {
    const same = unused.get(keyOf(node))?.pop();
    if (same instanceof Element && node instanceof Element) patch(same, node);
    else if (same && same.nodeValue !== node.nodeValue) same.nodeValue = node.nodeValue;
    return same ?? node;
  });
  // Remove first, so that the remaining nodes are not moved, which would take their focus.
  for (const node of [...unused.values()].flat())
    if (!(node instanceof Element && node.matches('.error'))) node.remove();
  let position = old.firstChild;
  for (const node of wanted) {
    if (node === position) position = node.nextSibling;
    else old.insertBefore(node, position);
  }
}

/** @type {[Intl.RelativeTimeFormatUnit, number][]} */
const UNITS = [
  ['day', 86400],
  ['hour', 3600],
  ['minute', 60],
  ['second', 1],
];
/** @type {Map<string, any>} */
const formats = new Map();
/**
 * Formats are slow to construct.
 * @param {any} Kind @param {object} options
 */
function format(Kind, options) {
  const key = JSON.stringify(options);
  if (!formats.has(key)) formats.set(key, new Kind(document.documentElement.lang, options));
  return formats.get(key);
}

/** @param {Date} at @param {string} style See components/time.rs. @returns {string} */
function describeTime(at, style) {
  if (style === 'clock' || style === 'axis') {
    const date =
      style === 'axis' || at.toDateString() === new Date().toDateString() ? {} : { month: 'short', day: 'numeric' };
    return format(Intl.DateTimeFormat, { ...date, hour: '2-digit', minute: '2-digit', hourCycle: 'h23' }).format(at);
  }
  const sign = style === 'until' ? 1 : -1;
  const seconds = Math.max(1, (sign * (at.getTime() - Date.now())) / 1000);
  const [unit, length] = UNITS.find(([, length]) => seconds >= length) ?? UNITS[3];
  const count = Math.floor(seconds / length);
  return style === 'age'
    ? format(Intl.NumberFormat, { style: 'unit', unit }).format(count)
    : format(Intl.RelativeTimeFormat, {}).format(sign * count, unit);
}

/** @param {ParentNode} [within] */
export function formatTimes(within = document) {
  for (const time of all('[datetime]', within)) {
    const at = new Date(time.getAttribute('datetime'));
    const text = describeTime(at, time.dataset.style);
    if (time.textContent !== text) time.textContent = text;
    time.title ||= format(Intl.DateTimeFormat, { dateStyle: 'medium', timeStyle: 'medium' }).format(at);
  }
}

const NOTICE_MS = 3000;
let noticeTimer = 0;

/**
 * Shows a message in a corner. Only a success goes away by itself.
 * @param {string} text @param {'ok' | 'busy' | 'bad'} [tone] @param {() => void} [onDismiss]
 */
export function notify(text, tone = 'bad', onDismiss) {
  const notice = one('#notice');
  Object.assign(notice, {
    textContent: text,
    hidden: !text,
    className: `card pad tone ${tone}`,
    onclick: () => {
      onDismiss?.();
      notice.hidden = true;
    },
  });
  clearTimeout(noticeTimer);
  if (tone === 'ok') noticeTimer = setTimeout(() => notify(''), NOTICE_MS);
}

let errorCount = 0;

/**
 * Shows an error below a field, or above the buttons of a form.
 * @param {HTMLElement} place @param {string} text
 */
export function showError(place, text) {
  const error = element('p', 'error bad tone', text);
  error.setAttribute('role', 'alert');
  error.id = `error-${++errorCount}`;
  const field = place.closest('.field');
  if (!field) return place.insertBefore(error, place.lastElementChild);
  place.setAttribute('aria-invalid', 'true');
  place.setAttribute('aria-describedby', error.id);
  const row = field.parentElement?.matches('.fields') ? field.parentElement : field;
  const label = place.closest('label')?.firstChild;
  if (row !== field && label instanceof Text) error.prepend(`${label.data}: `);
  return row.appendChild(error);
}

/** @param {HTMLElement} form */
export function clearErrors(form) {
  all('.error[id^=error-]', form).forEach((error) => error.remove());
  for (const field of all('[aria-invalid]', form))
    ['aria-invalid', 'aria-describedby'].forEach((name) => field.removeAttribute(name));
}

/**
 * Shows a dialog, and resolves to whether the user has accepted it.
 * @param {any} dialog @returns {Promise<boolean>}
 */
export function ask(dialog) {
  dialog.returnValue = '';
  dialog.showModal();
  return new Promise((resolve) =>
    dialog.addEventListener('close', () => resolve(dialog.returnValue === 'yes'), { once: true }),
  );
}

/** @param {{ title: string, text: string, label: string, isDestructive?: boolean }} question */
export function confirm({ title, text, label, isDestructive }) {
  const dialog = one('#confirm');
  one('h2', dialog).textContent = title;
  one('p', dialog).textContent = text;
  Object.assign(one('[value=yes]', dialog), {
    textContent: label,
    className: `button primary ${isDestructive ? 'danger' : ''}`,
  });
  return ask(dialog);
}
