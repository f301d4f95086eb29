// Keeps the page and its fragments current. Each visible tab has one WebSocket, which does not count
// towards the six HTTP connections that a browser opens to a host.
import { API, failureOf, socketUrl } from './api.js';
import * as paths from './paths.js';
import { all, formatTimes, one, parse, patchChildren } from './dom.js';

/** The server sends a heartbeat every 2 seconds. */
const SILENCE_MS = 4000;
const RETRY_MS = 500;
/** A leader election takes less than this, and should not show the banner. */
const GRACE_MS = 1500;

/** @type {WebSocket | undefined} */
let socket;
let [silenceTimer, bannerTimer, retryTimer] = [0, 0, 0];
/** Pages are decompressed asynchronously, and must be applied in order. */
let applying = Promise.resolve();
/** @type {Blob | undefined} */
let latest;

function showOffline() {
  for (const link of all('#offline [data-host]')) {
    const { host } = link.dataset;
    link.href = Object.assign(new URL(location.href), { hostname: host.includes(':') ? `[${host}]` : host });
  }
  one('#offline').hidden = false;
  one('#stale').hidden = true;
}

/** A WebSocket does not reveal why it was refused, so check whether the session has ended. */
async function checkSession() {
  const options = {
    headers: { Accept: 'application/json' },
    signal: /** @type {any} */ (AbortSignal).timeout(SILENCE_MS),
  };
  const response = await fetch(API + paths.GetCurrentUser(), options).catch(() => null);
  if (response?.status === 401 && !one('main[data-static], dialog[open]')) location.reload();
}

/** @param {Blob} data */
async function apply(data) {
  // A newer page has arrived while the previous one was applied.
  if (data !== latest) return;
  const gunzip = new /** @type {any} */ (window).DecompressionStream('gzip');
  const next = parse(await new Response(data.stream().pipeThrough(gunzip)).text());
  const isStatic = one('main[data-static]');
  // Another version of the server needs its own scripts.
  if (next.documentElement.dataset.version !== document.documentElement.dataset.version) {
    if (!isStatic) location.reload();
    return;
  }
  formatTimes(next);
  const scope = isStatic ? '.sidebar' : 'body';
  patchChildren(one(scope), one(scope, next));
  if (!isStatic) document.title = next.title;
  document.dispatchEvent(new Event('updated'));
}

/** @param {Blob} data */
function enqueue(data) {
  latest = data;
  applying = applying.then(() => apply(data)).catch(reportError);
}

// An open dialog is not updated, so it catches up when it closes.
document.addEventListener('close', () => latest && enqueue(latest), true);

/** Opens the socket for the current URL, and closes the previous one. */
export function connect() {
  [silenceTimer, retryTimer].forEach(clearTimeout);
  if (socket) Object.assign(socket, { onclose: null, onmessage: null }).close();
  if (document.hidden) return;
  const watch = () => {
    clearTimeout(silenceTimer);
    silenceTimer = setTimeout(() => {
      showOffline();
      connect();
    }, SILENCE_MS);
  };
  socket = new WebSocket(socketUrl(location.pathname.replace(/^\/ui\/?/, '/ui/live/') + location.search));
  socket.onmessage = ({ data }) => {
    watch();
    clearTimeout(bannerTimer);
    bannerTimer = 0;
    one('#offline').hidden = true;
    if (typeof data === 'string') one('#stale').hidden = data !== 'stale';
    else enqueue(data);
  };
  socket.onclose = () => {
    bannerTimer ||= setTimeout(showOffline, GRACE_MS);
    void checkSession();
    retryTimer = setTimeout(connect, RETRY_MS);
  };
  watch();
}

/**
 * Shows this page with other parameters.
 * @param {URL | string} url
 */
export function replaceUrl(url) {
  history.replaceState(null, '', url);
  connect();
}

/**
 * For each fragment, the URL and revision that were last requested, and when.
 * @type {WeakMap<Element, { key: string, at: number }>}
 */
const requested = new WeakMap();

/**
 * Loads the visible fragments that are new or outdated.
 * @param {boolean} [force]
 */
export function loadParts(force = false) {
  for (const part of all('[data-part]')) {
    const { part: url, revision, every } = part.dataset;
    const [last, current] = [requested.get(part), { key: `${url} ${revision}`, at: Date.now() }];
    const isFresh = !force && last?.key === current.key && current.at - last.at < every * 1000;
    if (isFresh || document.hidden || part.closest('dialog:not([open])')) continue;
    requested.set(part, current);
    void fetch(url)
      .catch(() => null)
      .then(async (response) => {
        if (!response) return;
        const next = parse(response.ok ? await response.text() : '').body;
        if (!response.ok) next.append((await failureOf(response)).message);
        if (requested.get(part) !== current) return;
        formatTimes(next);
        part.dataset.loaded = '';
        patchChildren(part, next);
      });
  }
}
