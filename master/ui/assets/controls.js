// Opens the control that the URL's fragment names. See remedies.rs.
import { openDialog, perform } from './actions.js';
import { all, notify, one } from './dom.js';

/** A control may be in a fragment that loads later. */
const PATIENCE_MS = 10_000;

/** @param {Record<string, unknown> | null | undefined} wanted @param {string | undefined} json */
function has(wanted, json) {
  const own = JSON.parse(json ?? '{}');
  return Object.entries(wanted ?? {}).every(([key, value]) => JSON.stringify(own[key]) === JSON.stringify(value));
}

/** @param {any} control @returns {boolean} Whether the page has it. */
function open({ open: id, of, values, method, path, body }) {
  if (id) {
    const opener = all('[data-open]').find(({ dataset }) => dataset.open === id && has(of, dataset.values));
    const exists = all('dialog').some((dialog) => dialog.id === id);
    if (exists) openDialog(id, { ...JSON.parse(opener?.dataset.values ?? '{}'), ...of, ...withoutNulls(values) });
    return exists;
  }
  const matches = (/** @type {HTMLElement} */ { dataset }) =>
    dataset.method === method && dataset.path === path && has(body, dataset.body);
  const button = all('button[data-method]:enabled').find(matches);
  // Anyone can write such a link, so it never acts without a question.
  if (button) void perform(button, true);
  return Boolean(button);
}

/** @param {object} values */
const withoutNulls = (values) => Object.fromEntries(Object.entries(values).filter(([, value]) => value !== null));

export function openNamedControl() {
  if (!location.hash.startsWith('#%7B')) return;
  const control = JSON.parse(decodeURIComponent(location.hash.slice(1)));
  history.replaceState(null, '', location.pathname + location.search);
  all('dialog[open]').forEach((dialog) => dialog.close());
  if (open(control)) return;
  const observer = new MutationObserver(() => {
    if (!open(control)) return;
    observer.disconnect();
    clearTimeout(timer);
  });
  const timer = setTimeout(() => {
    observer.disconnect();
    notify(one('#notice').dataset.missing, 'bad');
  }, PATIENCE_MS);
  observer.observe(one('main'), { childList: true, subtree: true });
}
