// Connects xterm.js to a shell in a task.
import { socketUrl } from './api.js';
import { one, parse } from './dom.js';
import { FitAddon } from './vendor/addon-fit.js';
import { Terminal } from './vendor/xterm.js';

const [host, state, reconnect] = ['#terminal', '#terminal-state', '#reconnect'].map((selector) => one(selector));
const { fontFamily, color, backgroundColor } = getComputedStyle(host);
const theme = { foreground: color, background: backgroundColor };
const terminal = new Terminal({ fontFamily, fontSize: 13, theme, minimumContrastRatio: 4.5, screenReaderMode: true });
const fit = new FitAddon();
/** @type {WebSocket} */
let socket;

/**
 * Binary messages are input, and text messages are the size.
 * @param {string | Uint8Array<ArrayBuffer>} message
 */
const send = (message) => socket.readyState === WebSocket.OPEN && socket.send(message);
/** @param {string} text */
const type = (text) => send(new TextEncoder().encode(text));
const sendSize = () => send(JSON.stringify({ rows: terminal.rows, columns: terminal.cols }));

/** A WebSocket does not reveal why it was refused. */
async function explainLoss() {
  const response = await fetch(location.href).catch(() => null);
  const gone = response?.ok && parse(await response.text()).querySelector('#terminal-state')?.textContent;
  if (gone) [reconnect.hidden, state.textContent] = [true, gone];
}

function connect() {
  let outcome = state.dataset.lost;
  terminal.reset();
  socket = new WebSocket(socketUrl(`${host.dataset.url}&rows=${terminal.rows}&columns=${terminal.cols}`));
  socket.binaryType = 'arraybuffer';
  socket.onopen = () => {
    [reconnect.hidden, state.textContent] = [true, ''];
    sendSize();
    terminal.focus();
  };
  socket.onmessage = ({ data }) => {
    if (typeof data !== 'string') return terminal.write(new Uint8Array(data));
    outcome = JSON.parse(data).failed ?? state.dataset.ended;
    return socket.close();
  };
  socket.onclose = () => {
    [reconnect.hidden, state.textContent] = [false, outcome];
    if (outcome === state.dataset.lost) void explainLoss();
  };
}

terminal.loadAddon(fit);
terminal.open(host);
fit.fit();
connect();
terminal.onData(type);
terminal.onBinary((bytes) => send(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0))));
terminal.onResize(sendSize);
terminal.attachCustomKeyEventHandler((event) => {
  const key = event.type === 'keydown' && event.ctrlKey && event.shiftKey && event.key.toLowerCase();
  if (key === 'enter') terminal.blur();
  else if (key === 'c') document.execCommand('copy');
  else return key !== 'v';
  event.preventDefault();
  return false;
});
new ResizeObserver(() => fit.fit()).observe(host);
reconnect.onclick = connect;
one('#terminal-keys').onclick = (/** @type {any} */ { target }) => {
  const text = decodeURIComponent(target.dataset.text ?? '');
  type(terminal.modes.applicationCursorKeysMode ? text.replace('[', 'O') : text);
  terminal.focus();
};
