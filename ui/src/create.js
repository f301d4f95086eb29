// @ts-check
// Keeps the app form and its JSON editor in sync. JSON keys without a form field are preserved.
'use strict';
(() => {
  const form = document.getElementById('create');
  if (!(form instanceof HTMLFormElement)) return;
  const json = /** @type {HTMLTextAreaElement} */ (form.elements.namedItem('json'));
  const output = /** @type {HTMLOutputElement} */ (form.querySelector('output'));
  const network = /** @type {HTMLSelectElement} */ (form.querySelector('[data-network]'));
  /** @typedef {HTMLInputElement | HTMLTextAreaElement | HTMLSelectElement} Field */
  /** @type {any} */
  let app = { id: '', cmd: '', cpus: 0.1, mem: 128, instances: 1 };
  /** ID of the app being edited, if any. */
  const edited = new URLSearchParams(location.search).get('of');

  /** @param {any} of @param {string} path */
  const read = (of, path) => path.split('.').reduce((value, key) => value?.[key], of);
  /**
   * Sets a value, or removes it along with any parent objects that become empty.
   * @param {any} of @param {string} path @param {any} value
   */
  function write(of, path, value) {
    const [key, ...rest] = path.split('.');
    if (rest.length) {
      if (value === undefined && !of[key]) return;
      of[key] ??= {};
      write(of[key], rest.join('.'), value);
      if (Object.keys(of[key]).length === 0) delete of[key];
    } else if (value === undefined) delete of[key];
    else of[key] = value;
  }

  /**
   * Each field's displayed text and original value. The text is lossy: inputs drop line breaks, and lists omit item details.
   * @type {WeakMap<Element, { text: string, value: any }>}
   */
  const shown = new WeakMap();

  /** @param {Field} field */
  function typed(field) {
    const text = field.value.trim();
    if (field instanceof HTMLInputElement && field.type === 'checkbox') return field.checked || undefined;
    const before = shown.get(field);
    if (before?.text === field.value) return before.value;
    if (text === '') return undefined;
    if (field.type === 'number') return Number(text);
    const parts = () => text.split(',').map((part) => part.trim()).filter(Boolean);
    if ('words' in field.dataset) return parts().map((part) => part.split(/\s+/));
    if ('uris' in field.dataset) {
      const known = (/** @type {string} */ uri) => before?.value?.find?.((/** @type {any} */ one) => one.uri === uri);
      return parts().map((uri) => known(uri) ?? { uri });
    }
    return 'commas' in field.dataset ? parts() : field.value;
  }

  /** @param {Field} field @param {any} value */
  function show(field, value) {
    if (field instanceof HTMLInputElement && field.type === 'checkbox') {
      field.checked = Boolean(value);
    } else if (field !== document.activeElement) {
      const one = (/** @type {any} */ part) => (Array.isArray(part) ? part.join(' ') : part?.uri ?? part);
      const text = value && typeof value === 'object' && !Array.isArray(value) ? JSON.stringify(value) : value;
      const whole = Array.isArray(text) ? text.map(one).join(', ') : String(text ?? '');
      const isChoice = field instanceof HTMLSelectElement && whole;
      if (isChoice && ![...field.options].some((option) => option.value === whole)) field.add(new Option(whole));
      if (isChoice || !(field instanceof HTMLSelectElement)) field.value = whole;
      if (value === undefined) shown.delete(field);
      else shown.set(field, { text: field.value, value });
    }
  }

  /** @param {Element} within @returns {Field[]} */
  const fields = (within) => [...within.querySelectorAll('[data-at]')].map((one) => /** @type {Field} */ (one));
  const single = fields(form).filter((field) => !field.closest('.rows > .row'));
  const lists = /** @type {HTMLElement[]} */ ([...form.querySelectorAll('.rows')]);
  /** Each row's original item, including keys that have no form field. */
  /** @type {WeakMap<Element, any>} */
  const kept = new WeakMap();

  /** @param {HTMLElement} list @param {any} [item] */
  function addRow(list, item) {
    const template = /** @type {HTMLTemplateElement} */ (list.querySelector(':scope > template'));
    const row = /** @type {HTMLElement} */ (/** @type {Element} */ (template.content.firstElementChild).cloneNode(true));
    list.insertBefore(row, list.querySelector(':scope > [data-add]'));
    kept.set(row, item ?? {});
    if (item) fields(row).forEach((field) => show(field, read(item, field.dataset.at ?? '')));
    return row;
  }

  /** Whether the definition uses a container network but has no image. */
  let apart = false;

  /** Container apps and host-network apps use different keys for their ports. */
  const isHost = () => network.value === 'host' || !(apart || read(app, 'container.docker.image'));
  const portsNow = () => app.container?.portMappings ?? app.container?.docker?.portMappings
    ?? app.portDefinitions?.map((/** @type {any} */ one) => ({ ...one, containerPort: one.port, port: undefined }))
    ?? app.ports?.map((/** @type {number} */ containerPort) => ({ containerPort })) ?? [];

  /** @param {any[]} rows */
  function putPorts(rows) {
    // Keep the existing networks if the selected mode has not changed.
    const networks = app.networks?.[0]?.mode === network.value ? app.networks : undefined;
    delete app.ports;
    delete app.portDefinitions;
    if (app.container) delete app.container.portMappings;
    if (app.container?.docker) ['portMappings', 'network'].forEach((key) => delete app.container.docker[key]);
    if (!isHost()) {
      app.networks = networks ?? [{ mode: network.value }];
      // On a network, a host port would publish a private port.
      const defaults = network.value === 'container' ? {} : { hostPort: 0 };
      if (rows.length) (app.container ??= {}).portMappings = rows.map((row) => ({ ...defaults, ...row }));
      return;
    }
    if (networks) app.networks = networks;
    else if (network.value === 'host' && read(app, 'container.docker.image')) app.networks = [{ mode: 'host' }];
    else delete app.networks;
    if (rows.length) {
      app.portDefinitions = rows.map(({ containerPort, hostPort, ...row }) => ({ ...row, port: hostPort ?? containerPort ?? 0 }));
    }
  }

  /** @param {HTMLElement} list */
  function items(list) {
    return [...list.querySelectorAll(':scope > .row')].map((row) => {
      const item = structuredClone(kept.get(row) ?? {});
      fields(row).forEach((field) => write(item, field.dataset.at ?? '', typed(field)));
      return item;
    }).filter((item) => Object.keys(item).length);
  }

  function fromFields() {
    single.forEach((field) => write(app, field.dataset.at ?? '', typed(field)));
    if (read(app, 'container.docker')) app.container.type ??= 'DOCKER';
    // Remove the empty container after its image was cleared.
    if (app.container && Object.keys(app.container).join() === 'type') delete app.container;
    for (const list of lists) {
      const { map, list: path = '' } = list.dataset;
      if (map) {
        const pairs = items(list).map((item) => [item.name, item.value ?? '']).filter(([name]) => name);
        write(app, map, pairs.length ? Object.fromEntries(pairs) : undefined);
      } else if (path === 'ports') putPorts(items(list));
      else {
        const all = items(list);
        if (path === 'container.volumes') all.forEach((one) => { one.mode ??= 'RW'; });
        write(app, path, all.length ? all : undefined);
      }
    }
    if (app.container && !app.container.type) app.container.type = app.container.docker ? 'DOCKER' : 'MESOS';
    json.value = JSON.stringify(app, null, 2);
    json.setCustomValidity('');
  }

  function fromApp() {
    const isApp = !Array.isArray(app) && !app.apps && !app.groups && !app.containers;
    form?.classList.toggle('json-only', !isApp);
    for (const field of form?.querySelectorAll('[data-at]') ?? []) field.toggleAttribute('disabled', !isApp);
    if (!isApp) return;
    const docker = app.container?.docker;
    const old = { host: 'host', bridge: 'container/bridge', user: 'container' }[String(docker?.network).toLowerCase()];
    const isMapped = !docker?.image || app.container.portMappings || docker.portMappings;
    const mode = app.networks?.[0]?.mode ?? old ?? (isMapped ? 'container/bridge' : 'host');
    apart = Boolean(app.networks) && mode !== 'host' && !docker?.image;
    show(network, mode);
    single.forEach((field) => show(field, read(app, field.dataset.at ?? '')));
    for (const list of lists) {
      const { map, list: path = '' } = list.dataset;
      list.querySelectorAll(':scope > .row').forEach((row) => row.remove());
      const all = map ? Object.entries(app[map] ?? {}).map(([name, value]) => ({ name, value }))
        : path === 'ports' ? portsNow() : read(app, path) ?? [];
      all.forEach((/** @type {any} */ item) => addRow(list, item));
    }
  }

  form.addEventListener('input', (event) => {
    if (event.target !== json) return fromFields();
    try {
      const now = JSON.parse(json.value);
      if (now === null || typeof now !== 'object') throw new SyntaxError('{ ... }');
      app = now;
      json.setCustomValidity('');
      fromApp();
    } catch (error) {
      json.setCustomValidity(String(error));
      // Disable the fields, because editing one would overwrite this text with the last valid JSON.
      for (const field of form.querySelectorAll('[data-at]')) field.setAttribute('disabled', '');
    }
  });
  /** Whether the form has unsaved changes. */
  let open = false;
  form.addEventListener('input', () => { open = true; });
  addEventListener('beforeunload', (event) => { if (open) event.preventDefault(); });
  form.addEventListener('click', (event) => {
    const button = event.target instanceof Element ? event.target.closest('button') : null;
    const list = /** @type {HTMLElement | null} */ (button?.closest('.rows'));
    if (!button || !list) return;
    if ('add' in button.dataset) fields(addRow(list))[0]?.focus();
    if ('remove' in button.dataset) button.closest('.row')?.remove();
    fromFields();
  });

  /** The API endpoint for the definition. `id` is set for a single app. */
  function target() {
    if (Array.isArray(app)) return { method: 'PUT', path: '/v2/apps' };
    if (app.containers) return { method: 'POST', path: '/v2/pods' };
    if (app.apps || app.groups) return { method: 'POST', path: '/v2/groups' };
    return edited ? { method: 'PUT', path: `/v2/apps${page.part(edited)}?partialUpdate=false`, id: edited }
      : { method: 'POST', path: '/v2/apps', id: app.id };
  }

  form.querySelector('[data-dry]')?.addEventListener('click', async () => {
    const { method, path } = target();
    const told = await page.ask(method, `${path}${path.includes('?') ? '&' : '?'}dryRun=true`, json.value);
    if (!told) return;
    const places = (told.placements ?? []).map((/** @type {any} */ one) => `${one.host}: ${one.instances}`);
    const missing = (told.agents ?? []).map((/** @type {any} */ one) =>
      `${one.host}: ${one.reasons.map((/** @type {any} */ why) => why.missing).join(', ')}`);
    output.textContent = [...places, ...missing].join('\n');
  });
  form.addEventListener('submit', async (event) => {
    event.preventDefault();
    const { method, path, id } = target();
    if (edited && !(await isCurrent())) return;
    const made = await page.ask(method, path, json.value);
    if (!made) return;
    open = false;
    const at = id && (made.id ?? id);
    location.assign(at ? `/ui/apps${page.part(at)}` : '/ui/apps');
  });

  /** The edited app as originally loaded. */
  /** @type {any} */
  let before = null;
  /** Whether the app is unchanged on the server, or the user has agreed to overwrite it. */
  async function isCurrent() {
    const now = (await page.ask('GET', `/v2/apps${page.part(edited ?? '')}?embed=none`))?.app;
    if (!now || now.version === before?.version) return true;
    // Adopt an instance count changed by another user or by autoscaling.
    if (app.instances === before?.instances && now.instances !== app.instances) {
      app.instances = now.instances;
      json.value = JSON.stringify(app, null, 2);
      fromApp();
    }
    const changed = (/** @type {any} */ of) => of?.versionInfo?.lastConfigChangeAt;
    return changed(now) === changed(before) || confirm(form?.dataset.changed);
  }

  const paste = document.getElementById('paste');
  paste?.querySelector('button')?.addEventListener('click', async () => {
    const made = await page.ask('POST', '/v1/bramble/translate', paste.querySelector('textarea')?.value ?? '', 'text/plain');
    if (!made) return;
    const notes = made.notes.map((/** @type {string} */ note) => {
      const item = document.createElement('li');
      item.textContent = note;
      return item;
    });
    paste.querySelector('ul')?.replaceChildren(...notes);
    app = made.definition;
    json.value = JSON.stringify(app, null, 2);
    fromApp();
  });

  const begin = async () => {
    if (edited) {
      const [title, save] = [document.querySelector('h1'), form.querySelector('[data-create]')];
      if (title) title.textContent = `${form.dataset.edit}: ${edited}`;
      if (save) save.textContent = form.dataset.save ?? '';
      const found = await page.ask('GET', `/v2/apps${page.part(edited)}?embed=none`);
      before = found?.app;
      if (found) app = Object.fromEntries(Object.entries(found.app).filter(([key]) => !READ_ONLY.includes(key)));
    }
    json.value = JSON.stringify(app, null, 2);
    fromApp();
  };
  /** Response-only keys that the API adds to an app. */
  const READ_ONLY = ['version', 'versionInfo', 'tasks', 'tasksStaged', 'tasksRunning', 'tasksHealthy', 'tasksUnhealthy',
    'deployments', 'lastTaskFailure', 'taskStats', 'readinessCheckResults', 'ports'];
  void begin();
})();
