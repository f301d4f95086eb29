// Converts between an app definition and the rows of the editor's lists. Keys without a field are preserved.

/** @param {any} object @param {string} path */
export const read = (object, path) => path.split('.').reduce((value, key) => value?.[key], object);

/**
 * Sets a value, or removes it with any parents that become empty.
 * @param {any} object @param {string} path @param {any} value
 */
export function write(object, path, value) {
  const [key, ...rest] = path.split('.');
  if (rest.length) write((object[key] ??= {}), rest.join('.'), value);
  else object[key] = value;
  if (rest.length ? !Object.keys(object[key]).length : value === undefined) delete object[key];
}

/** @param {any} app */
export const isSingleApp = (app) => !Array.isArray(app) && !app.apps && !app.groups && !app.containers;

/**
 * Returns the network mode that a definition has, or that its first port will get.
 * @param {any} app @returns {string}
 */
export function networkMode(app) {
  const docker = app.container?.docker;
  const legacy = { host: 'host', bridge: 'container/bridge', user: 'container' }[String(docker?.network).toLowerCase()];
  const isMapped = app.container?.portMappings ?? docker?.portMappings;
  const isHost = !isMapped && (docker?.image || app.portDefinitions?.length || app.ports?.length);
  return app.networks?.[0]?.mode ?? legacy ?? (isHost ? 'host' : 'container/bridge');
}

/** @typedef {{ mode: string, name: string }} Network */
/** @typedef {{ load(app: any): any[], store(app: any, rows: any[], network: Network): void }} List */

/** @template T @param {T[]} items */
const unlessEmpty = (items) => (items.length ? items : undefined);

/** Labels that have their own fields. */
const OWN_LABEL = /^(HAPROXY_0_VHOST|BRAMBLE_AUTOSCALE_(MIN|MAX|CPU))$/;
const VOLUME_KINDS = ['external', 'persistent', 'hostPath', 'secret'];

/** @type {Record<string, List>} */
const LISTS = {
  ports: {
    load: (app) =>
      app.container?.portMappings ??
      app.container?.docker?.portMappings ??
      app.portDefinitions?.map((/** @type {any} */ { port, ...rest }) => ({ ...rest, servicePort: port })) ??
      app.ports?.map((/** @type {number} */ servicePort) => ({ servicePort })) ??
      [],
    store(app, rows, { mode, name }) {
      const [first, ...others] = app.networks?.[0]?.mode === mode ? app.networks : [];
      const paths = [
        'ports',
        'portDefinitions',
        'networks',
        'container.portMappings',
        'container.docker.portMappings',
        'container.docker.network',
      ];
      paths.forEach((path) => write(app, path, undefined));
      // A plain command has the host's network by default.
      const isMapped = app.container?.docker?.image || rows.some((row) => row.containerPort || row.hostPort);
      const isDefault = mode === 'container/bridge' && !first && !isMapped;
      if (!isDefault)
        app.networks = [{ ...first, mode, ...(mode === 'container' && { name: name || undefined }) }, ...others];
      // An empty list must be sent, because a missing one stands for one port.
      if (isDefault || mode === 'host') {
        const definitions = rows.map(({ containerPort, hostPort, servicePort, ...rest }) => ({
          ...rest,
          port: servicePort ?? 0,
        }));
        app.portDefinitions = definitions;
      } else {
        // On a network, a host port would publish a private port.
        const defaults = mode === 'container' ? {} : { hostPort: 0 };
        write(
          app,
          'container.portMappings',
          rows.map((row) => ({ ...defaults, ...row })),
        );
      }
    },
  },
  volumes: {
    load: (app) =>
      (app.container?.volumes ?? []).map((/** @type {any} */ volume) => ({
        ...volume,
        kind: VOLUME_KINDS.find((kind) => kind in volume),
      })),
    store(app, rows) {
      const volumes = rows.map(({ kind, ...volume }) => {
        VOLUME_KINDS.filter((other) => other !== kind).forEach((other) => delete volume[other]);
        if (kind === 'secret') delete volume.mode;
        return kind === 'external' ? { ...volume, external: { provider: 'bramble', ...volume.external } } : volume;
      });
      write(app, 'container.volumes', unlessEmpty(volumes));
    },
  },
  env: {
    load: (app) =>
      Object.entries(app.env ?? {}).map(([name, value]) =>
        typeof value === 'object'
          ? { name, kind: 'secret', secret: app.secrets?.[value?.secret]?.source, key: value?.secret }
          : { name, kind: 'text', value },
      ),
    store(app, rows) {
      const previous = LISTS.env.load(app).map((row) => row.key);
      const secrets = { ...app.secrets };
      /** @param {string} source @param {string} own */
      const keyFor = (source, own) => {
        let key = [own, ...Object.keys(secrets)].find((other) => secrets[other]?.source === source);
        for (let number = 0; !key; number++) if (!secrets[`secret${number}`]) key = `secret${number}`;
        secrets[key] ??= { source };
        return key;
      };
      const entries = rows
        .filter((row) => row.name)
        .map(({ name, kind, value = '', secret = '', key }) => [
          name,
          kind === 'secret' ? { secret: keyFor(secret, key) } : value,
        ]);
      write(app, 'env', unlessEmpty(entries) && Object.fromEntries(entries));
      // Volumes and image pulls also refer to secrets.
      const references = JSON.stringify([app.env, app.container]);
      for (const key of previous) if (!references.includes(JSON.stringify(key))) delete secrets[key];
      write(app, 'secrets', unlessEmpty(Object.keys(secrets)) && secrets);
    },
  },
  labels: {
    load: (app) =>
      Object.entries(app.labels ?? {})
        .filter(([name]) => !OWN_LABEL.test(name))
        .map(([name, value]) => ({ name, value })),
    store(app, rows) {
      const own = Object.entries(app.labels ?? {}).filter(([name]) => OWN_LABEL.test(name));
      const entries = [...own, ...rows.filter((row) => row.name).map(({ name, value = '' }) => [name, value])];
      write(app, 'labels', unlessEmpty(entries) && Object.fromEntries(entries));
    },
  },
};

/**
 * Returns the conversion of a list. Any other name is the path of a plain array.
 * @param {string} name @returns {List}
 */
export const listOf = (name) =>
  LISTS[name] ?? { load: (app) => read(app, name) ?? [], store: (app, rows) => write(app, name, unlessEmpty(rows)) };

/**
 * Sets the container's type, or removes a container that has nothing else.
 * @param {any} app @param {string} imageType The type of a container that has an image.
 */
export function completeContainer(app, imageType) {
  if (Object.keys(app.container ?? {}).every((key) => key === 'type')) delete app.container;
  else app.container.type = app.container.docker ? imageType : 'MESOS';
}

/**
 * Returns a valid ID that resembles `id`.
 * @param {string} id
 */
export function suggestId(id) {
  const segments = id
    .toLowerCase()
    .split('/')
    .map((part) => part.replace(/[^a-z0-9.-]+/g, '-').replace(/^[-.]+|[-.]+$/g, ''));
  return (id.startsWith('/') ? '/' : '') + (segments.filter(Boolean).join('/') || 'web');
}

/**
 * Lists the values that differ, as JSON. An empty list or map means the same as none.
 * @param {any} before @param {any} after @param {string} [path]
 * @returns {{ path: string, before?: string, after?: string }[]}
 */
export function differences(before, after, path = '') {
  if ([before, after].every((value) => value === undefined || typeof value === 'object')) {
    const keys = [...new Set([before, after].flatMap((value) => Object.keys(value ?? {})))];
    return keys.flatMap((key) => differences(before?.[key], after?.[key], path ? `${path}.${key}` : key));
  }
  return before === after ? [] : [{ path, before: JSON.stringify(before), after: JSON.stringify(after) }];
}
