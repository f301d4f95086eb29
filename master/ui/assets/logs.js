// The log viewer. The server searches and merges the logs. New lines of different nodes are sorted here.
import { socketUrl } from './api.js';
import { all, element, notify, one } from './dom.js';

/** The number of lines that the viewer keeps, and initially requests for each app. */
const [LINES_MAX, TAIL] = [2000, 500];
/** The number of lines of each app in a download. */
const DOWNLOAD_TAIL = 50000;
const RETRY_MS = 2000;
const TYPING_MS = 400;
/** Rendering lays out every line, so a busy log pauses for a multiple of that time, up to a limit. */
const [PAUSE_FACTOR, PAUSE_MS_MAX] = [15, 5000];
const LINE = /^(\S+) (\S+) (stdout|stderr) (?:(\d{4}-\S+Z) )?(.*)$/s;
const ESCAPE_SEQUENCE = /\x1b\[[0-9;?]*[ -/]*[@-~]/g;
const CONTROL = /[\x00-\x08\x0b-\x1f\u202a-\u202e\u2066-\u2069]/g;

/** @typedef {{ instance: string, name: string, stream: string, time: string, text: string, row?: HTMLElement }} Line */

/** @type {Line[]} */
let lines = [];
/** @type {WebSocket | undefined} */
let socket;
let [currentUrl, timer, typingTimer, nextRender] = ['', 0, 0, 0];

/** Returns the filters that the server applies, as a query string. */
function filters() {
  const query = new URLSearchParams();
  if (one('#log-filter').value) query.set('grep', one('#log-filter').value);
  if (one('#log-stream').value) query.set('stderr', String(one('#log-stream').value === 'stderr'));
  for (const name of ['since', 'until']) {
    const time = new Date(one(`#log-${name}`).value);
    if (time.getTime() > 0) query.set(name, time.toISOString());
  }
  return query;
}

/** @param {string} url @param {string} query @param {(lines: Line[]) => void} receive */
function open(url, query, receive) {
  const opened = new WebSocket(socketUrl(`${url}${url.includes('?') ? '&' : '?'}${query}&${filters()}`));
  opened.binaryType = 'arraybuffer';
  opened.onmessage = ({ data }) => {
    const matches = new TextDecoder()
      .decode(data)
      .split('\n')
      .map((line) => LINE.exec(line));
    receive(
      matches.flatMap((match) => {
        const [, instance, name, stream, time = '', text] = match ?? [];
        return match
          ? [{ instance, name, stream, time, text: text.replace(ESCAPE_SEQUENCE, '').replace(CONTROL, '') }]
          : [];
      }),
    );
  };
  return opened;
}

/**
 * Sorting is stable, so lines with the same time keep their order.
 * @param {Line} a @param {Line} b
 */
const byTime = (a, b) => Number(a.time > b.time) - Number(a.time < b.time);

/**
 * Returns a predicate for the lines that match the filters.
 * @returns {(line: Line) => boolean}
 */
function selection() {
  const [text, stream] = [one('#log-filter').value.toLowerCase(), one('#log-stream').value];
  // A line without an instance is a notice from bramble.
  return (line) =>
    line.instance === '-' || ((!stream || line.stream === stream) && line.text.toLowerCase().includes(text));
}

/** @param {Line} line */
function rowOf({ instance, name, stream, time, text }) {
  const at = new Date(time);
  const clock = time ? `${at.toTimeString().slice(0, 8)}.${String(at.getMilliseconds()).padStart(3, '0')}` : '';
  const day = time && at.toDateString() !== new Date().toDateString() ? `${at.toLocaleDateString()} ` : '';
  const colour = one(`#logs option[value="${CSS.escape(instance)}"]`)?.dataset.colour;
  const row = element('li', stream, '');
  row.append(
    element('time', '', day + clock),
    element('span', colour ? `i${colour}` : 'off', name),
    element('span', 'muted', stream),
    element('span', '', text),
  );
  return row;
}

function render() {
  const list = one('#logs ol');
  const started = performance.now();
  clearTimeout(timer);
  timer = 0;
  if (!list) return;
  lines.sort(byTime).splice(0, lines.length - LINES_MAX);
  const rows = lines.filter(selection()).map((line) => (line.row ??= rowOf(line)));
  // Rows that stay are not touched, which preserves the text selection.
  const wanted = new Set(rows);
  all('li', list).forEach((row) => wanted.has(row) || row.remove());
  rows.forEach((row, index) => list.children[index] === row || list.insertBefore(row, list.children[index] ?? null));
  if (one('#follow').checked) list.scrollTop = list.scrollHeight;
  nextRender = performance.now() + Math.min((performance.now() - started) * PAUSE_FACTOR, PAUSE_MS_MAX);
}

function download() {
  const { log, name } = one('#logs').dataset;
  const isSelected = selection();
  /** @type {Line[][]} */
  const chunks = [];
  open(log, `tail=${DOWNLOAD_TAIL}`, (chunk) => chunks.push(chunk.filter(isSelected))).onclose = ({ wasClean }) => {
    if (!wasClean) return notify(one('#log-download').dataset.failure);
    const text = chunks
      .flat()
      .sort(byTime)
      .map((line) => `${line.time} ${line.name} ${line.stream} ${line.text}\n`);
    const href = URL.createObjectURL(new Blob(text, { type: 'text/plain' }));
    Object.assign(document.createElement('a'), { href, download: `${name}.log` }).click();
    URL.revokeObjectURL(href);
  };
}

function reconnect() {
  currentUrl = '';
  followLogs();
}

/** Follows the log that the page shows, while the tab is visible. */
export function followLogs() {
  const url = (!document.hidden && one('#logs')?.dataset.log) || '';
  if (url === currentUrl) return;
  if (socket) Object.assign(socket, { onclose: null, onmessage: null }).close();
  currentUrl = url;
  if (!url) return;
  socket = open(url, `follow=true&tail=${TAIL}`, (chunk) => {
    lines = lines.concat(chunk);
    timer ||= window.setTimeout(render, nextRender - performance.now());
  });
  socket.onopen = () => {
    lines = [];
    render();
  };
  // A range that has an end is complete when the server closes the connection.
  socket.onclose = ({ wasClean }) => (wasClean && one('#log-until')?.value) || setTimeout(reconnect, RETRY_MS);
  one('#follow').oninput = render;
  for (const selector of ['#log-filter', '#log-stream', '#log-since', '#log-until'])
    one(selector).oninput = () => {
      render();
      clearTimeout(typingTimer);
      typingTimer = window.setTimeout(reconnect, TYPING_MS);
    };
  one('#log-download').onclick = download;
  // Scrolling up stops following, and scrolling to the end resumes it.
  const list = one('#logs ol');
  list.onscroll = () => {
    one('#follow').checked = list.scrollTop + list.clientHeight >= list.scrollHeight - 8;
  };
}
