// Uploads image archives that the user selects or drops.
import { API, failureOf } from './api.js';
import { element, one } from './dom.js';
import { loadParts } from './live.js';

/** @param {HTMLElement} area */
export function handleUploads(area) {
  const [input, progress, output] = ['input', 'progress', 'output'].map((name) => one(name, area));
  /** @param {FileList | undefined} files */
  const upload = async (files) => {
    for (const file of [...(files ?? [])]) {
      progress.hidden = false;
      const response = await fetch(`${API}/v1/bramble/images?file=${encodeURIComponent(file.name)}`, {
        method: 'POST',
        body: file,
      }).catch(() => null);
      const steps = response?.ok ? await response.text().catch(() => '') : '';
      const last = JSON.parse(steps.trim().split('\n').pop() || '{}');
      const names = last.done?.map((/** @type {any} */ image) => image.reference).join(', ');
      const text = names ?? last.failed ?? last.lost ?? (await failureOf(response?.ok ? null : response)).message;
      output.append(element('span', `line tone ${names ? 'ok' : 'bad'}`, `${file.name}: ${text}`));
      progress.hidden = true;
      loadParts(true);
    }
    input.value = '';
  };
  input.onchange = () => upload(input.files);
  document.ondragover = (event) => event.preventDefault();
  document.ondrop = (event) => {
    event.preventDefault();
    void upload(event.dataTransfer?.files);
  };
}
