// Shows the result of a dry run beside the editor.
import { all, one } from './dom.js';

const MIB = 1 << 20;
const hint = one('#unplaced').textContent;

/** @param {number} bytes */
const size = (bytes) =>
  bytes < 1024 * MIB ? `${Math.round(bytes / MIB)}\u00a0MiB` : `${Number((bytes / MIB / 1024).toFixed(1))}\u00a0GiB`;

/** @param {any} forecast The API's response, or `undefined` without a valid app. @param {any} app */
export function showPlacement(forecast, app) {
  const texts = JSON.parse(one('#placement').dataset.texts);
  for (const node of all('#placement [data-node]')) {
    const find = (/** @type {any[] | undefined} */ list) => list?.find((item) => item.agentId === node.dataset.node);
    // The forecast covers only the instances that must start.
    const kept = forecast?.wanted < app.instances ? Math.min(Number(node.dataset.tasks), app.instances) : 0;
    const [count, reason] = [kept + (find(forecast?.placements)?.instances ?? 0), find(forecast?.agents)?.reasons[0]];
    const [before, total] = [Number(node.dataset.reserved), Number(node.dataset.total)];
    const after = before + count * Number(app.mem ?? 0) * MIB;
    const [badge, tone] = [one('.badge', node), count ? 'ok' : 'warn'];
    Object.assign(badge, { hidden: !count && !reason, className: `badge ${tone}` });
    one('use', badge).setAttribute('href', `#i-${tone}`);
    one('span', badge).textContent = count
      ? texts.placed.replace('{count}', count)
      : (texts[reason?.reason] ?? texts.other);
    one('.reserved', node).setAttribute('width', `${(100 * before) / (total || 1)}%`);
    one('.used', node).setAttribute('width', `${(100 * after) / (total || 1)}%`);
    one('small', node).textContent =
      (!count && reason?.missing) || texts.reserved.replace('{reserved}', size(after)).replace('{total}', size(total));
    node.classList.toggle('chosen', count > 0);
  }
  const unplaced = forecast?.unplaced;
  Object.assign(one('#unplaced'), {
    textContent: unplaced ? texts.unplaced.replace('{count}', unplaced) : hint,
    className: unplaced ? 'warn tone' : '',
  });
}
