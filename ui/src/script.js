// @ts-check
// Updates each view when it changes, and sends user actions to the API.
'use strict';

/** Helpers shared with the view-specific scripts. */
const page = (() => {
  // The API is served under the UI path because the cookie is scoped to it: apps on other ports must not receive it.
  const API = '/ui/api';
  /** @param {string} id */
  const byId = (id) => document.getElementById(id);
  const main = document.querySelector('main');
  const language = document.documentElement.lang;

  /** @param {string} text */
  function say(text) {
    const said = byId('said');
    if (!said) return;
    said.textContent = text;
    said.hidden = text === '';
  }

  /** @param {Response} answer */
  async function refusal(answer) {
    const told = await answer.json().catch(() => ({}));
    const details = Array.isArray(told.details)
      ? told.details.map((/** @type {any} */ one) => `${one.path}: ${(one.errors ?? []).join(', ')}`).join('; ')
      : told.details;
    return [told.message ?? answer.statusText, details].filter(Boolean).join(' - ');
  }

  /**
   * Sends an API request. Returns the response, or displays the error.
   * @param {string} method @param {string} path @param {string} [body] @param {string} [kind]
   * @returns {Promise<any>}
   */
  async function ask(method, path, body, kind = 'application/json') {
    say('');
    const headers = { 'Content-Type': kind, Accept: 'application/json' };
    const answer = await fetch(API + path, { method, headers, body: body || undefined }).catch(() => null);
    if (!answer) {
      say(byId('offline')?.textContent ?? '');
      return null;
    }
    if (answer.ok) return answer.json().catch(() => ({}));
    const said = byId('said')?.dataset;
    if (answer.status === 401) {
      say(said?.login ?? '');
      return null;
    }
    const isLocked = answer.status === 409 && (await answer.clone().json().catch(() => null))?.deployments;
    if (isLocked && !path.includes('force=') && confirm(said?.force)) {
      return ask(method, `${path}${path.includes('?') ? '&' : '?'}force=true`, body, kind);
    }
    say(await refusal(answer));
    return null;
  }

  /**
   * Encodes a name for use in a URL.
   * @param {string} text
   */
  const part = (text) => text.split('/').map(encodeURIComponent).join('/');

  /**
   * Fills a form's template: `{name}` is a field's value and `{+name}` a number. Empty fields are omitted.
   * @param {any} template @param {FormData} typed @returns {any}
   */
  function filled(template, typed) {
    if (typeof template === 'string') {
      const whole = /^\{(\+?)([a-z]+)\}$/.exec(template);
      const text = whole ? String(typed.get(whole[2]) ?? '') : template;
      if (whole && text === '') return undefined;
      return whole?.[1] ? Number(text) : text;
    }
    if (template === null || typeof template !== 'object') return template;
    return Object.fromEntries(Object.entries(template).map(([key, value]) => [filled(key, typed), filled(value, typed)]));
  }

  /** Elements whose content is managed by this script. */
  const OWN = '[data-log], [data-part], output, #events, progress';

  /**
   * Returns a key that distinguishes a node from its siblings.
   * @param {Node} node
   */
  function sign(node) {
    if (!(node instanceof Element)) return node.nodeName;
    const title = node.querySelector(':scope > summary, :scope > h2, :scope > legend')?.textContent ?? '';
    return [node.tagName, node.id, node.className, title.replace(/\d+/g, '')].join(' ');
  }

  /**
   * Patches `old` to match `now`, preserving focus, typed text, expanded sections and logs.
   * @param {Element} old @param {Element} now
   */
  function follow(old, now) {
    if (old.matches(OWN)) return;
    for (const { name } of [...old.attributes]) {
      if (!now.hasAttribute(name) && name !== 'open') old.removeAttribute(name);
    }
    for (const { name, value } of now.attributes) {
      if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    }
    const after = [...now.childNodes];
    const signs = after.map(sign);
    let one = old.firstChild;
    after.forEach((next, at) => {
      let same = one;
      while (same && sign(same) !== signs[at]) same = same.nextSibling;
      // Insert the new node if it has no match, or if the current node is needed later.
      if (!same || (same !== one && one && signs.includes(sign(one), at + 1))) {
        old.insertBefore(next, one);
        return;
      }
      while (one && one !== same) {
        const gone = one;
        one = one.nextSibling;
        gone.remove();
      }
      one = same.nextSibling;
      if (same instanceof Element && next instanceof Element) follow(same, next);
      else if (same.nodeValue !== next.nodeValue) same.nodeValue = next.nodeValue;
    });
    while (one) {
      const gone = one;
      one = one.nextSibling;
      gone.remove();
    }
  }

  const UNITS = /** @type {[Intl.RelativeTimeFormatUnit, number][]} */ (
    [['day', 86400], ['hour', 3600], ['minute', 60], ['second', 1]]);
  const ago = new Intl.RelativeTimeFormat(language, { style: 'narrow' });
  const DATE = /** @type {const} */ ({ dateStyle: 'medium', timeStyle: 'medium' });

  /** Displays timestamps as relative times. */
  function ages() {
    for (const one of document.querySelectorAll('time')) {
      const at = new Date(one.dateTime);
      const sign = one.className === 'next' ? 1 : -1;
      const seconds = Math.max(0, sign * (at.getTime() - Date.now()) / 1000);
      const [unit, length] = UNITS.find(([, length]) => seconds >= length) ?? UNITS[3];
      const text = ago.format(sign * Math.floor(seconds / length), unit);
      if (one.textContent !== text) one.textContent = text;
      one.title = at.toLocaleString(language, DATE);
    }
  }

  /** Resolves once the tab is visible. Browsers share a few connections among all tabs of a host. */
  const seen = () => new Promise((resolve) => {
    if (!document.hidden) return resolve(undefined);
    document.addEventListener('visibilitychange', resolve, { once: true });
  });
  /** Aborted when the tab is hidden. */
  function whileSeen() {
    const stop = new AbortController();
    const look = () => {
      if (!document.hidden) return;
      stop.abort();
      document.removeEventListener('visibilitychange', look);
    };
    document.addEventListener('visibilitychange', look);
    return stop.signal;
  }
  /** @param {number} ms */
  const pause = (ms) => new Promise((done) => { setTimeout(done, ms); });

  /** Long-polls the view. The server responds when the view changes. */
  async function live() {
    for (;;) {
      await seen();
      const url = new URL(location.href);
      url.searchParams.set('after', main?.dataset.hash ?? '');
      const signal = whileSeen();
      const answer = await fetch(url, { headers: { Accept: 'text/html' }, signal }).catch(() => null);
      if (signal.aborted) continue;
      const offline = byId('offline');
      if (answer?.redirected) return location.reload();
      // An HTML 404 means that the displayed object is gone. Errors without a leader are not HTML.
      const isGone = answer?.status === 404 && answer.headers.get('Content-Type')?.startsWith('text/html');
      const isThere = Boolean(answer?.ok || isGone);
      if (offline) offline.hidden = isThere && !answer?.headers.has('X-Bramble-Stale');
      if (isThere && byId('said')?.textContent === offline?.textContent) say('');
      const text = isThere ? await answer?.text().catch(() => null) ?? null : null;
      if (text === null) {
        await pause(1000);
        continue;
      }
      const now = new DOMParser().parseFromString(text, 'text/html').querySelector('main');
      if (main && now && now.dataset.hash !== main.dataset.hash) {
        follow(main, now);
        document.title = `${main.querySelector('h1')?.textContent ?? ''} - bramble`;
        settle();
      }
      if (isGone) return;
    }
  }

  /** Initialises the elements that are new in the view. */
  function settle() {
    ages();
    for (const one of document.querySelectorAll('[data-log], [data-part]')) {
      if (!(one instanceof HTMLElement) || one.dataset.begun) continue;
      one.dataset.begun = 'yes';
      void (one.dataset.log ? log(one) : include(one));
    }
  }

  /**
   * Streams a log.
   * @param {HTMLElement} pre
   */
  async function log(pre) {
    while (pre.isConnected) {
      await seen();
      const signal = whileSeen();
      const answer = await fetch(API + pre.dataset.log, { signal }).catch(() => null);
      pre.textContent = '';
      if (answer?.ok && answer.body) await read(answer.body, pre).catch(() => null);
      if (!signal.aborted) await pause(2000);
    }
  }

  /** @param {ReadableStream<any>} body @param {HTMLElement} pre */
  async function read(body, pre) {
    const reader = body.pipeThrough(new TextDecoderStream()).getReader();
    let length = 0;
    for (let next = await reader.read(); !next.done; next = await reader.read()) {
      const atEnd = pre.scrollTop + pre.clientHeight >= pre.scrollHeight - 4;
      // Strip ANSI colours. Appending leaves earlier chunks untouched, which preserves the selection.
      const piece = next.value.replace(/\x1b\[[0-9;?]*[ -/]*[@-~]/g, '');
      pre.append(piece);
      // Long logs would fill the browser's memory.
      for (length += piece.length; length > 200000 && pre.childNodes.length > 1; pre.firstChild?.remove()) {
        length -= pre.firstChild?.textContent?.length ?? 0;
      }
      if (atEnd) pre.scrollTop = pre.scrollHeight;
    }
  }

  /**
   * Loads a fragment whose data the server must request from other nodes.
   * @param {HTMLElement} place
   */
  async function include(place) {
    for (;;) {
      await seen();
      const answer = await fetch(place.dataset.part ?? '').catch(() => null);
      if (answer?.ok) {
        const now = new DOMParser().parseFromString(await answer.text(), 'text/html').body;
        // Patch through a wrapper, so `follow` keeps sections expanded without changing the placeholder.
        const before = document.createElement('div');
        before.append(...place.childNodes);
        const next = document.createElement('div');
        next.append(...now.childNodes);
        follow(before, next);
        place.replaceChildren(...before.childNodes);
        ages();
      } else if (answer) place.textContent = await refusal(answer);
      if (!place.isConnected) return;
      const every = Number(place.dataset.every ?? 0) * 1000;
      await Promise.race([changed(), ...(every ? [pause(every)] : [])]);
    }
  }
  /** Resolves after a user action on this page, which may have changed the loaded fragments. */
  const changed = () => new Promise((resolve) => { document.addEventListener('changed', resolve, { once: true }); });
  const again = () => document.dispatchEvent(new Event('changed'));

  /**
   * Streams cluster events, newest first.
   * @param {HTMLElement} list
   */
  async function events(list) {
    for (;;) {
      await seen();
      const signal = whileSeen();
      const headers = { Accept: 'text/event-stream' };
      const answer = await fetch(`${API}/v2/events?own=true`, { headers, signal }).catch(() => null);
      if (answer && !answer.ok) return say(await refusal(answer));
      const reader = answer?.body?.pipeThrough(new TextDecoderStream()).getReader();
      let text = '';
      for (;;) {
        const next = await reader?.read().catch(() => null);
        if (!next || next.done) break;
        const blocks = (text + next.value).split(/\r?\n\r?\n/);
        text = blocks.pop() ?? '';
        blocks.forEach((block) => event(list, block));
      }
      if (!signal.aborted) await pause(1000);
    }
  }

  /** @param {HTMLElement} list @param {string} block */
  function event(list, block) {
    const data = block.split(/\r?\n/).find((line) => line.startsWith('data:'));
    if (!data) return;
    const told = JSON.parse(data.slice(5));
    const [item, summary, pre] = ['details', 'summary', 'pre'].map((name) => document.createElement(name));
    const about = told.appId ?? told.job ?? told.appDefinition?.id ?? told.id ?? told.clientIp ?? '';
    summary.textContent = [told.timestamp, told.eventType, about, told.taskStatus, told.host].filter(Boolean).join('  ');
    pre.textContent = JSON.stringify(told, null, 2);
    item.append(summary, pre);
    const row = document.createElement('li');
    row.append(item);
    list.prepend(row);
    while (list.children.length > 300) list.lastElementChild?.remove();
  }

  /**
   * Uploads image archives.
   * @param {HTMLElement} form
   */
  function loading(form) {
    const [output, progress] = [form.querySelector('output'), form.querySelector('progress')];
    const input = form.querySelector('input');
    /** @param {File} file */
    const load = async (file) => {
      const path = `${API}/v1/bramble/images?file=${encodeURIComponent(file.name)}`;
      if (progress) progress.hidden = false;
      const answer = await fetch(path, { method: 'POST', body: file }).catch(() => null);
      const lines = answer?.ok ? await answer.text().catch(() => '') : '';
      if (progress) progress.hidden = true;
      const last = JSON.parse(lines.trim().split('\n').pop() || 'null');
      const names = last?.done?.map((/** @type {any} */ image) => image.reference).join(', ');
      const wrong = last?.failed ?? last?.lost ?? (answer && !answer.ok ? await refusal(answer) : byId('offline')?.textContent);
      if (output) output.textContent += `${file.name}: ${names ?? wrong}\n`;
      again();
    };
    const all = async (/** @type {FileList | null | undefined} */ files) => {
      for (const file of files ?? []) await load(file);
      if (input) input.value = '';
    };
    input?.addEventListener('change', () => void all(input.files));
    document.addEventListener('dragover', (event) => event.preventDefault());
    document.addEventListener('drop', (event) => {
      event.preventDefault();
      void all(event.dataTransfer?.files);
    });
  }

  document.addEventListener('click', async (event) => {
    const button = event.target instanceof Element ? event.target.closest('button[data-method]') : null;
    if (!(button instanceof HTMLButtonElement)) return;
    const { method = '', path = '', body, confirm: question } = button.dataset;
    if (question && !confirm(question)) return;
    button.disabled = true;
    const done = await ask(method, path, body);
    button.disabled = false;
    // Restore the focus that the button lost while disabled.
    if (document.activeElement === document.body) button.focus();
    if (!done) return;
    if (method === 'DELETE' && /^\/v2\/(apps|pods)(?!.*\/tasks\/)/.test(path)) location.assign('/ui/apps');
    else if (method === 'DELETE' && /^\/v1\/bramble\/jobs\/[^/]+$/.test(path)) location.assign('/ui/jobs');
    else again();
  });
  document.addEventListener('submit', async (event) => {
    const form = event.target;
    if (!(form instanceof HTMLFormElement) || !form.dataset.method) return;
    event.preventDefault();
    const { method, path = '', body = '' } = form.dataset;
    const typed = new FormData(form);
    const to = path.replace(/\{([a-z]+)\}/g, (_, name) => part(String(typed.get(name) ?? '')));
    const whole = /^\{=([a-z]+)\}$/.exec(body);
    const sent = whole ? String(typed.get(whole[1])) : JSON.stringify(filled(JSON.parse(body), typed));
    const done = await ask(method, to, sent);
    if (!done) return;
    // Reset the fields so that they track the cluster state again.
    form.reset();
    const output = form.querySelector('output');
    if (output) output.textContent = done[output.dataset.shows ?? ''] ?? '\u2713';
    again();
  });
  byId('language')?.addEventListener('change', (event) => {
    if (!(event.target instanceof HTMLSelectElement)) return;
    document.cookie = `language=${event.target.value}; Path=/ui; Max-Age=31536000; SameSite=Strict`;
    location.reload();
  });

  settle();
  setInterval(ages, 5000);
  const [list, load] = [byId('events'), byId('load')];
  if (list) void events(list);
  if (load) loading(load);
  if (main?.dataset.hash) void live();
  return { ask, part };
})();
