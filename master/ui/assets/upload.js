// Uploads image archives that the user selects or drops.
import { API, failureOf } from './api.js';
import * as paths from './paths.js';
import { element, one } from './dom.js';
import { loadParts } from './live.js';

/**
 * Sends a file, and returns the last line of the progress or why the upload has failed.
 * @param {string} path @param {File} file @returns {Promise<{ done?: any[], problem?: string }>}
 */
export async function upload(path, file) {
  const response = await fetch(API + path, { method: 'POST', body: file }).catch(() => null);
  const steps = response?.ok ? await response.text().catch(() => '') : '';
  const last = JSON.parse(steps.trim().split('\n').pop() || '{}');
  if (last.done) return last;
  return { problem: last.failed ?? last.lost ?? (await failureOf(response?.ok ? null : response)).message };
}

/** @param {HTMLElement} area */
export function handleUploads(area) {
  const [input, progress, output] = ['input', 'progress', 'output'].map((name) => one(name, area));
  /** @param {FileList | undefined} files */
  const load = async (files) => {
    for (const file of [...(files ?? [])]) {
      progress.hidden = false;
      const { done, problem } = await upload(`${paths.LoadImage()}?file=${encodeURIComponent(file.name)}`, file);
      const names = done?.map((image) => image.reference).join(', ');
      output.append(element('span', `line tone ${names ? 'ok' : 'bad'}`, `${file.name}: ${names ?? problem}`));
      progress.hidden = true;
      loadParts(true);
    }
    input.value = '';
  };
  input.onchange = () => load(input.files);
  document.ondragover = (event) => event.preventDefault();
  document.ondrop = (event) => {
    event.preventDefault();
    void load(event.dataTransfer?.files);
  };
}
