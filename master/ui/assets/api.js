// Requests to the API.
import { confirm, one } from './dom.js';

// The API is served below the UI's path because the cookie is limited to it: apps on other ports must not receive it.
export const API = '/ui/api';
const UNLOAD_MS = 1000;

/** @typedef {{ message: string, fields: { path: string, message: string }[], steps?: object[] }} Failure */
/** @typedef {{ value?: any, failure?: Failure }} Result Both are absent if the user has cancelled. */

/**
 * Encodes a name for a URL's path.
 * @param {string} name
 */
export const encode = (name) => name.split('/').map(encodeURIComponent).join('/');

/** @param {string} path */
export const socketUrl = (path) => location.origin.replace('http', 'ws') + path;

/** @param {Response | null} response @returns {Promise<Failure>} */
export async function failureOf(response) {
  const { offline, expired, invalidName, invalidJobName } = one('#notice').dataset;
  if (!response || response.status === 401) return { message: response ? expired : offline, fields: [] };
  const body = await response.json().catch(() => ({}));
  /** @type {any[]} */
  const details = Array.isArray(body.details) ? body.details : [];
  // Marathon's clients depend on its codes and patterns, which mean nothing to a user.
  const describe = (/** @type {string[]} */ errors) =>
    (errors.length > 1 ? errors.filter((error) => !error.startsWith('error.')) : errors)
      .map((error) => (error.startsWith('must fully match regular expression') ? invalidName : error))
      .map((error) => (error.includes('Allowed names:') ? invalidJobName : error))
      .join('; ');
  const fields = details.map(({ path, errors = [] }) => ({ path, message: describe(errors) }));
  const message = [body.message ?? response.statusText, typeof body.details === 'string' && body.details]
    .filter(Boolean)
    .join(': ');
  const lines = fields.map((field) => `${field.path.replace(/^\//, '')}: ${field.message}`);
  return { message: lines.join('\n') || message, fields, steps: body.steps };
}

/**
 * Sends a request. If a deployment, a failed test or a concurrent change blocks it, the user may override that.
 * @param {string} method @param {string} path @param {string} [body] @param {string} [type]
 * @returns {Promise<Result>}
 */
export async function send(method, path, body, type = 'application/json') {
  const headers = { 'Content-Type': type, Accept: 'application/json' };
  const response = await fetch(API + path, { method, headers, body }).catch(() => null);
  // A reload also aborts the request, and ends this script before it can blame the cluster.
  if (!response) await new Promise((resolve) => setTimeout(resolve, UNLOAD_MS));
  if (response?.ok) return { value: (await response.json().catch(() => null)) ?? {} };
  const refusal = await response
    ?.clone()
    .json()
    .catch(() => null);
  const { locked, override, testFailed, saveAnyway, changed, overwrite } = one('#confirm').dataset;
  const question =
    (refusal?.failedTest && { title: testFailed, text: refusal.failedTest, label: saveAnyway }) ||
    (response?.status === 412 && { title: overwrite, text: changed, label: overwrite }) ||
    (response?.status === 409 && refusal?.deployments && { title: override, text: locked, label: override });
  if (!question || /force=|dryRun=/.test(path)) return { failure: await failureOf(response) };
  if (!(await confirm({ ...question, isDestructive: true }))) return {};
  return send(method, `${path}${path.includes('?') ? '&' : '?'}force=true`, body, type);
}
