// Finishes every action in one way: it follows the operation until the server has its outcome, and shows that.
// The session's storage holds both, so they survive the loss of a row, a navigation and a reload.
import { API, send } from './api.js';
import { element, notify, one, parse } from './dom.js';
import { loadParts } from './live.js';
import * as paths from './paths.js';

const POLL_MS = 1000;
const WAIT_MS = 5000;

/** @typedef {import('./api.js').Failure} Failure */
/** @typedef {{ deploymentId?: string, version?: string, volumes: { id: string, operation?: number }[], isBackup: boolean }} Watch */
/** @typedef {{ title: string, watch?: Watch, failure?: Failure }} Entry Without both, the request is under way. */

/** @returns {Record<string, Entry>} */
const stored = () => JSON.parse(sessionStorage.getItem('outcomes') ?? '{}');

/** @param {string} key @param {Entry} [entry] */
const store = (key, entry) => sessionStorage.setItem('outcomes', JSON.stringify({ ...stored(), [key]: entry }));

let isLeaving = false;

/**
 * Leaves outcomes to the next page, because this one is about to be replaced.
 * @param {boolean} leaves
 */
export function deferOutcomes(leaves) {
  isLeaving = leaves;
}

/** @param {string} message @returns {Failure} */
const failureOf = (message) => ({ message, fields: [] });

/**
 * Appends the buttons of a failure's remedy. They open another tab, so that a form keeps its text.
 * @param {Element} place @param {Failure} [failure]
 */
export async function offerRemedy(place, failure) {
  if (!failure?.steps?.length) return;
  const query = new URLSearchParams({ steps: JSON.stringify(failure.steps) });
  const response = await fetch(`${paths.UiRemedy()}?${query}`).catch(() => null);
  const buttons = parse(response?.ok ? await response.text() : '').body;
  if (place.closest('form')) for (const link of buttons.querySelectorAll('a')) link.target = '_blank';
  place.append(...buttons.childNodes);
}

/**
 * Shows a failure until it is clicked.
 * @param {string} title @param {Failure} failure
 */
export function showFailure(title, failure) {
  store('failure', { title, failure });
  notify(failure.message, 'bad', () => store('failure'));
  one('#notice').prepend(element('b', 'line', title));
  void offerRemedy(one('#notice'), failure);
}

/**
 * Returns the parts of a request that have failed, such as some nodes or images, and its warnings.
 * @param {any} value @returns {string[]}
 */
function problemsIn(value) {
  if (!Array.isArray(value)) return value.warnings ?? [];
  const failed = value.filter((item) => item?.error || (item?.host && item.message));
  return failed.map((item) => `${item.image ?? item.host}: ${item.error ?? item.message}`);
}

/** @param {any} value @returns {Watch} */
function watchOf({ deploymentId, version, deployments, id, operation, volumes, requested }) {
  const converted = Array.isArray(volumes) ? volumes.filter((volume) => volume.changes) : [];
  return {
    deploymentId: deploymentId || deployments?.[0]?.id,
    version,
    volumes: operation?.id ? [{ id, operation: operation.id }] : converted.map(({ id }) => ({ id })),
    isBackup: requested === true,
  };
}

/**
 * Repeats a request until its response is final, also while the cluster is unreachable.
 * @param {string} path @param {object | undefined} body @param {(value: any) => boolean} isFinal
 */
async function until(path, body, isFinal) {
  const headers = { 'Content-Type': 'application/json', Accept: 'application/json' };
  const options = { method: body ? 'POST' : 'GET', headers, body: JSON.stringify(body) };
  for (;;) {
    const response = await fetch(API + path, options).catch(() => null);
    const value = await response?.json().catch(() => null);
    if (response && response.status >= 400 && response.status < 500) throw new Error(value?.message);
    if (response?.ok && value && isFinal(value)) return value;
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

/** @param {Watch} watch @param {(text: string) => void} report @returns {Promise<string[]>} The problems. */
async function outcomeOf({ deploymentId, version, volumes, isBackup }, report) {
  const problems = [];
  for (const { id, operation } of volumes) {
    const { lastFailure } = await until(`${paths.GetVolume(id)}?usage=false`, undefined, (it) => !it.operation);
    if (lastFailure && lastFailure.operation === (operation ?? lastFailure.operation)) problems.push(lastFailure.message);
  }
  if (isBackup) {
    const { lastError } = await until(paths.GetBackupSchedule(), undefined, (it) => !it.requested && !it.progress);
    if (lastError) problems.push(lastError);
  }
  if (deploymentId) {
    const request = { deploymentId, version, allApps: true, waitMs: WAIT_MS };
    const { state, reasons, warnings } = await until(paths.AwaitOutcome(), request, (progress) => {
      report(progress.obstacles.join('\n'));
      return progress.state !== 'pending';
    });
    problems.push(...(state === 'succeeded' || state === 'awaitsPromotion' ? [] : reasons), ...warnings);
  }
  return problems;
}

/** @param {string} key @param {string} title @param {Watch} watch */
async function follow(key, title, watch) {
  const { done, pending } = one('#notice').dataset;
  let isDismissed = false;
  const report = (/** @type {string} */ detail) => {
    if (isDismissed || stored().failure) return;
    notify(`${title}: ${pending}\n${detail}`.trim(), 'busy', () => {
      isDismissed = true;
    });
  };
  report('');
  const problems = await outcomeOf(watch, report).catch((error) => [error.message]);
  if (isLeaving) return;
  store(key);
  if (problems.length) showFailure(title, failureOf(problems.join('\n')));
  else if (!stored().failure) notify(done, 'ok');
  loadParts(true);
}

/**
 * Sends the request of an action, and follows its outcome. The caller shows the failure of the request itself.
 * @param {string} title @param {Parameters<typeof send>} request
 */
export async function act(title, ...request) {
  const key = String(Math.random());
  store('failure');
  notify('');
  store(key, { title });
  const result = await send(...request);
  const watch = result.value && watchOf(result.value);
  store(key, watch && { title, watch });
  if (watch) {
    const problems = problemsIn(result.value);
    if (problems.length) showFailure(title, failureOf(problems.join('\n')));
    void follow(key, title, watch);
    loadParts(true);
  }
  return result;
}

/** Continues with what an earlier page has left. */
export function resumeOutcomes() {
  for (const [key, { title, watch, failure }] of Object.entries(stored())) {
    if (watch) void follow(key, title, watch);
    else {
      store(key);
      showFailure(title, failure ?? failureOf(one('#notice').dataset.interrupted));
    }
  }
}
