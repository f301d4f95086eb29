// Updates a node's OS: uploads the file, drains the node and reboots it. The node does the rest.
import { send } from './api.js';
import * as paths from './paths.js';
import { confirm, element, notify, one } from './dom.js';
import { upload } from './upload.js';

/** See image-tools/format/src/update.rs. */
const HEADER_BYTES = 4096;
const POLL_MS = 1000;
const DRAIN_MS_MAX = 300000;

/** @param {string} version */
const releaseOf = (version) => /^\d+\.\d+\.\d+/.exec(version)?.[0];

/** @param {string} from @param {string} to */
function isDowngrade(from, to) {
  const [old, next] = [releaseOf(from), releaseOf(to)];
  return Boolean(old && next && next.localeCompare(old, 'en', { numeric: true }) < 0);
}

/** @param {string} method @param {string} path */
async function request(method, path) {
  const { value, failure } = await send(method, path);
  if (!value) throw new Error(failure?.message);
  return value;
}

/**
 * Resolves once only the tasks that cannot move are left.
 * @param {string} node
 */
async function drain(node) {
  const deadline = Date.now() + DRAIN_MS_MAX;
  for (let view = await request('POST', paths.DrainAgent(node)); ; view = await request('GET', paths.GetDrain(node))) {
    const moving = view.tasks.find((/** @type {any} */ task) => task.goes);
    if (!moving) return;
    if (Date.now() > deadline) throw new Error(`${moving.id}: ${moving.message}`);
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

/** @param {HTMLInputElement} input @param {File} file */
async function update(input, file) {
  /** @type {any} */
  const texts = input.dataset;
  const node = texts.osUpdate;
  const version = /^version = "(.*)"$/m.exec(await file.slice(0, HEADER_BYTES).text())?.[1] ?? file.name;
  const isDestructive = isDowngrade(texts.version, version);
  const text = `${texts.question.replace('{version}', () => version)} ${isDestructive ? texts.downgrade : ''}`;
  if (!(await confirm({ title: texts.title, text, label: texts.label, isDestructive }))) return;
  // The element is replaced when the node is absent for a moment.
  const show = (/** @type {Node[]} */ ...nodes) => one('#os-progress')?.replaceChildren(...nodes);
  const showStep = (/** @type {string} */ step) => show(element('span', 'line', step), element('progress', '', ''));
  let mustUndrain = false;
  try {
    showStep(texts.uploading);
    const { problem } = await upload(paths.UploadOs(node), file);
    if (problem) throw new Error(problem);
    showStep(texts.draining);
    mustUndrain = (await request('GET', paths.GetDrain(node))).state === 'open';
    await drain(node);
    await request('POST', `${paths.TryOs(node)}?alone=true&check=true&drained=${!mustUndrain}`);
    show(element('span', 'line tone ok', texts.rebooting));
  } catch (error) {
    show();
    notify(error instanceof Error ? error.message : String(error));
    if (mustUndrain) await send('DELETE', paths.UndrainAgent(node));
  }
}

export function handleOsUpdates() {
  let isBusy = false;
  document.addEventListener('change', async ({ target }) => {
    if (!(target instanceof HTMLInputElement && target.dataset.osUpdate)) return;
    const file = target.files?.[0];
    target.value = '';
    if (!file || isBusy) return;
    isBusy = true;
    await update(target, file).finally(() => (isBusy = false));
  });
}
