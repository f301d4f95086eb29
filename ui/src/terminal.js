// @ts-check
// Terminal emulator. Screen parses program output without using the DOM; showTerminal renders it and sends keys.
'use strict';

/** @typedef {{ text: string, style: string }} Cell The right half of a wide character has no text. */
/** @typedef {Cell[] & { wrapped?: boolean, drawn?: boolean, element?: any }} Row Missing cells are blank. */

const BLANK = { text: ' ', style: '' };

// Matches control sequences, other escapes and text. Titles, links and similar sequences are ignored.
const PARTS = /\x1b\[([<-?]?)([\d;:]*)([ -?]*[@-~])|\x1b[\]PX^_][^\x07\x1b]*\x07?|\x1b([ -/]*[0-~])?|[^\x1b]+/g;
const BEGUN = /\x1b(\[[ -?]*|[\]PX^_][^\x07\x1b]*|[ -/]*)$/;
// Character widths match the C library's, because programs rely on them.
const ZERO = /[\p{Mn}\p{Me}\p{Cf}\u1160-\u11ff]/u;
const WIDE = /(?!\p{RI})[\p{Emoji_Presentation}\p{sc=Han}\p{sc=Hang}\p{sc=Yi}\u3000-\u33ff\ufe30-\ufe6f！-｠￠-￦]/u;
const LATIN = /^[ -\u02ff]$/;
const LINES = '◆▒␉␌␍␊°±␤␋┘┐┌└┼⎺⎻─⎼⎽├┤┴┬│≤≥π≠£·';
/** @type {Record<string, string | number>} */
const KEYS = {
  ArrowUp: 'A', ArrowDown: 'B', ArrowRight: 'C', ArrowLeft: 'D', End: 'F', Home: 'H', F1: 'P', F2: 'Q', F3: 'R',
  F4: 'S', Insert: 2, Delete: 3, PageUp: 5, PageDown: 6, F5: 15, F6: 17, F7: 18, F8: 19, F9: 20, F10: 21, F11: 23,
  F12: 24, Enter: '\r', Tab: '\t', Backspace: '\x7f', Escape: '\x1b',
};

class Screen {
  /** @type {Row[]} */
  rows = [];
  /** @type {Row[]} Scrollback. */
  history = [];
  /** @type {object | null} The saved main screen while the alternate screen is active. */
  main = null;
  // Modes for cursor keys, origin (rows relative to `top`), autowrap, cursor visibility and bracketed paste.
  modes = { 1: false, 6: false, 7: true, 25: true, 2004: false };
  columns = 0;
  y = 0;
  x = 0; // Equals `columns` after the last column is written, so the next character wraps.
  top = 0;
  bottom = 0;
  style = '';
  lines = false;
  saved = { y: 0, x: 0, style: '', lines: false };
  begun = '';
  last = '';
  answers = '';

  constructor(height = 24, columns = 80) {
    this.resize(height, columns);
  }

  resize(height = 24, columns = 80) {
    const { rows } = this;
    Object.assign(this, { columns, top: 0, bottom: rows.length - 1, x: Math.min(this.x, columns) });
    for (; this.y >= height; this.y--) this.scroll(1);
    while (rows.length < height) rows.push([]);
    rows.length = height;
    this.bottom = height - 1;
  }

  /** Returns the terminal's responses to the program. */
  write(text = '') {
    this.answers = '';
    const all = this.begun + text;
    const [begun = ''] = BEGUN.exec(all) ?? [];
    for (const [part, mark = 'ESC', codes, end, name = end] of all.replace(BEGUN, '').matchAll(PARTS)) {
      if (name) this.sequence(mark + name, codes);
      else if (part[0] !== '\x1b') for (const char of part) this.put(char);
    }
    // Limit the buffer, because a sequence may never be terminated.
    this.begun = begun.slice(0, /[\]PX^_]/.test(begun[1]) ? 2 : 99);
    return this.answers;
  }

  /** @returns {any} */
  sequence(name = '', numbers = '') {
    const codes = numbers.split(';').map(Number);
    const [first, second = 0] = codes;
    const { y, top, bottom, columns, rows, history, modes, style, lines } = this;
    const x = Math.min(this.x, columns - 1);
    const home = modes[6] ? top : 0;
    // Larger counts have the same effect and only cost time.
    const n = Math.min(first || 1, Math.max(columns, rows.length));
    const blanks = () => Array(n).fill(this.blank());
    /** @type {Record<string, [number, number?]>} */
    const places = {
      A: [y - n, x], B: [y + n, x], C: [y, x + n], D: [y, x - n], E: [y + n], F: [y - n], G: [y, n - 1],
      H: [home + n - 1, second - 1], f: [home + n - 1, second - 1], d: [home + n - 1, x],
      Z: [y, (((x + 7) >> 3) - n) * 8],
    };
    if (places[name]) return this.move(...places[name]);
    switch (name) {
      case 'J':
        if (first > 2) return (history.length = 0);
        rows.forEach((_, at) => at !== y && (first > 1 || at > y === !first) && this.erase(at));
      // falls through
      case 'K': return this.erase(y, first ? 0 : this.x, first === 1 ? x + 1 : columns);
      case 'X': return this.erase(y, x, x + n);
      case '@':
        this.cut(y, x).splice(x, 0, ...blanks());
        return this.cut(y, columns).splice(columns, n);
      case 'P':
        this.cut(y, x, x + n).splice(columns, 0, ...blanks());
        return rows[y].splice(x, n);
      case 'L': case 'M':
        if (y >= top && y <= bottom) this.scroll(name === 'M' ? n : -n, y);
        return (this.x = 0);
      case 'S': return this.scroll(n);
      case 'T': return this.scroll(-n);
      case 'b': return [...this.last.repeat(n)].forEach((char) => this.put(char));
      case 'c': return (this.answers += '\x1b[?62;22c');
      case 'n': return first === 6 && (this.answers += `\x1b[${y + 1 - home};${x + 1}R`);
      case '?h': case '?l': return codes.forEach((code) => this.mode(code, name === '?h'));
      case 'm': return this.paint(codes);
      case 'r':
        this.bottom = Math.min(second || 999, rows.length) - 1;
        this.top = Math.min(n - 1, this.bottom);
        return this.move(modes[6] ? this.top : 0);
      case 's': case 'ESC7': return (this.saved = { y, x, style, lines });
      case 'u': case 'ESC8':
        Object.assign(this, this.saved);
        return this.move(this.y, this.x);
      case 'ESCc': return Object.assign(this, new Screen(rows.length, columns), { history });
      case 'ESCM': return y === top ? this.scroll(-1) : this.move(y - 1, x);
      case 'ESCE':
        this.x = 0;
        return this.feed();
      case 'ESC(0': case 'ESC(B': this.lines = name === 'ESC(0';
    }
  }

  mode(code = 0, on = false) {
    if (code in this.modes) Object.assign(this.modes, { [code]: on });
    if (code === 6) this.move(on ? this.top : 0);
    if (![47, 1047, 1049].includes(code) || on === Boolean(this.main)) return;
    const { rows, columns } = this;
    Object.assign(this, on ? { main: { ...this, answers: '' }, rows: [] } : { ...this.main, main: null });
    this.resize(rows.length, columns);
  }

  /** @param {number[]} codes */
  paint(codes) {
    while (codes.length) {
      const code = codes.shift() ?? 0;
      // 9x and 10x are bright 3x and 4x.
      const [ten, one] = [Math.floor(code / 10) % 6, code % 10];
      const kind = ['m', 'm', 'm', 'ink', 'back'][ten] ?? 'none';
      let value = `${code > 89 ? one + 8 : one}`;
      if (one === 8 && ten > 2) {
        const [type, ...parts] = codes.splice(0, codes[0] === 2 ? 4 : 2);
        value = type === 2 ? `rgb(${parts})` : colour(parts[0]);
      }
      const old = ten > 2 ? kind : code === 22 ? 'm-[12]' : `m-${one}`;
      const now = code < 10 || (ten > 2 && one < 9) ? ` ${kind}-${value}` : '';
      this.style = code === 0 ? '' : this.style.replace(RegExp(` ${old}\\S*`, 'g'), '') + now;
    }
  }

  put(char = '') {
    const { x, y, columns, style, modes } = this;
    if (char === '\r') this.x = 0;
    else if (char === '\b') this.move(y, Math.min(x, columns - 1) - 1);
    else if (char === '\t') this.move(y, (x >> 3) * 8 + 8);
    else if (char >= '\n' && char <= '\f') this.feed();
    if (char < ' ' || (char >= '\x7f' && char < '\xa0')) return;
    if (this.lines) char = LINES[char.charCodeAt(0) - 96] ?? char;
    if (char >= '\u0300' && ZERO.test(char)) return this.join(char);
    const size = char >= '\u1100' && WIDE.test(char) ? 2 : 1;
    if (x + size > columns) {
      this.x = modes[7] ? 0 : columns - size;
      this.cut(y).wrapped = modes[7];
      if (modes[7]) this.feed();
    }
    const row = this.cut(this.y, this.x, this.x + size);
    row[this.x++] = { text: char, style };
    if (size > 1) row[this.x++] = { text: '', style };
    this.last = char;
  }

  /** Appends a combining character to the previous cell. */
  join(char = '') {
    const cell = this.cut(this.y).slice(0, this.x).filter(({ text }) => text).pop();
    // Drop format characters, which only reorder or hide text. The length limit bounds memory use.
    if (cell && cell.text !== ' ' && cell.text.length < 20 && !/\p{Cf}/u.test(char)) cell.text += char;
  }

  /**
   * Returns a row for modification. Wide characters that straddle `edges` are cleared.
   * @param {number[]} edges
   */
  cut(y = 0, ...edges) {
    const row = this.rows[y];
    row.drawn = row.wrapped = false;
    for (const x of edges) {
      while (row.length < x) row.push(BLANK);
      if (row[x]?.text === '') row.fill(BLANK, x - 1, x + 1);
    }
    return row;
  }

  erase(y = 0, from = 0, to = this.columns) {
    this.cut(y, from, to).fill(this.blank(), from, to < this.columns ? to : undefined);
  }

  blank() {
    return this.style ? { text: ' ', style: / back\S*/.exec(this.style)?.[0] ?? '' } : BLANK;
  }

  feed() {
    if (this.y === this.bottom) this.scroll(1);
    else this.move(this.y + 1, this.x);
  }

  /** Scrolls the rows from `top` up, or down for a negative count. */
  scroll(count = 1, top = this.top) {
    const { rows, history, bottom, columns } = this;
    const [from, to] = count > 0 ? [top, bottom] : [bottom, top];
    const blank = this.blank();
    for (let left = Math.min(Math.abs(count), bottom - top + 1); left > 0; left--) {
      const gone = rows.splice(from, 1);
      if (!from && !this.main && history.push(...gone) > 1100) history.splice(0, 100);
      rows.splice(to, 0, blank.style ? Array(columns).fill(blank) : []);
    }
  }

  move(y = 0, x = 0) {
    this.y = Math.max(0, Math.min(y, this.rows.length - 1));
    this.x = Math.max(0, Math.min(x, this.columns - 1));
  }
}

/** Returns a colour of the 256-colour palette. */
function colour(n = 0) {
  if (n < 16) return `${n}`;
  const parts = [36, 6, 1].map((by) => Math.floor((n - 16) / by) % 6).map((level) => level && level * 40 + 55);
  return `rgb(${n > 231 ? Array(3).fill(n * 10 - 2312) : parts})`;
}

/**
 * Returns the sequence for a key, or nothing if the key types text or belongs to the browser.
 * @param {KeyboardEvent} event
 */
function bytesOf({ key, code, shiftKey, altKey, ctrlKey }, arrows = false) {
  const held = (shiftKey ? 2 : 1) + (altKey ? 2 : 0) + (ctrlKey ? 4 : 0);
  const more = held > 1 ? `;${held}` : '';
  const known = KEYS[key] ?? '';
  if (typeof known === 'number') return `\x1b[${known}${more}~`;
  if (/[A-S]/.test(known)) return `\x1b${more ? `[1${more}` : arrows || known > 'O' ? 'O' : '['}${known}`;
  if (key === 'Tab' && shiftKey) return '\x1b[Z';
  const first = altKey ? '\x1b' : '';
  if (known) return first + known;
  // Non-Latin layouts have no control characters, so use the physical key.
  const letter = key > '~' ? code.replace('Key', '').toLowerCase() : key;
  if (!ctrlKey) return first && !letter[1] ? first + letter : '';
  const allowed = shiftKey ? /^[@^_]$/ : /^[a-z@[-_ ]$/i;
  return allowed.test(letter) ? first + String.fromCharCode(letter.charCodeAt(0) & 31) : '';
}

function showTerminal() {
  const [host, state, again] = ['', '-state', '-again'].map((end) => document.getElementById(`terminal${end}`));
  if (!host || !state) return;
  const view = host.appendChild(document.createElement('div'));
  const list = view.appendChild(document.createElement('div'));
  // The textarea receives input and also serves as the cursor.
  const input = view.appendChild(document.createElement('textarea'));
  const touch = matchMedia('(pointer: coarse)').matches;
  let screen = new Screen();
  /** @type {WebSocket | undefined} */
  let socket;
  let [frame, composed] = [0, ''];

  const later = () => (frame ||= requestAnimationFrame(draw));
  const open = () => socket?.readyState === 1;
  const send = (text = '') => text && open() && socket?.send(new TextEncoder().encode(text));
  const type = (text = '') => {
    send(text);
    view.scrollTop = view.scrollHeight;
  };

  /** @param {Row} row */
  const fill = (row) => {
    row.drawn = true;
    row.element ??= document.createElement('span');
    row.element.replaceChildren();
    for (let at = 0; at < row.length;) {
      const span = document.createElement('span');
      row.element.append(span);
      let { text, style } = row[at++];
      span.className = style;
      for (const [, name, value] of style.matchAll(/(ink|back)-(rgb\S+)/g)) span.style.setProperty(`--${name}`, value);
      if (LATIN.test(text)) while (row[at]?.style === style && LATIN.test(row[at].text)) text += row[at++].text;
      // A fallback font may render it wider or right to left, so give it a fixed-width cell.
      else span.className += row[at]?.text === '' && at++ ? ' two' : ' one';
      // Copied text has line breaks only where the program wrote them.
      if (at >= row.length && !row.wrapped) text = `${style ? text : text.trimEnd()}\n`;
      span.textContent = text;
    }
  };

  const draw = () => {
    frame = 0;
    const { rows, history, main, modes, x, y, columns } = screen;
    const follows = view.scrollTop + view.clientHeight > view.scrollHeight - 9;
    const all = main ? rows : [...history, ...rows];
    const end = performance.now() + 8;
    // Render the newest rows first, because heavy output can exceed the time budget.
    for (const row of [...all].reverse()) if (!row.drawn && (performance.now() < end || rows.includes(row))) fill(row);
    const wanted = new Set(all.filter(({ drawn }) => drawn).map(({ element }) => element));
    if (wanted.size < all.length) later();
    for (const old of [...list.children]) if (!wanted.has(old)) old.remove();
    let next = list.firstChild;
    for (const one of wanted) {
      if (next && one === next) next = next.nextSibling;
      else list.insertBefore(one, next);
    }
    if (follows) view.scrollTop = view.scrollHeight;
    const [top, left] = [`${wanted.size - rows.length + y}rem`, `${Math.min(x, columns - 1)}ch`];
    Object.assign(input.style, { top, left, width: '', height: '', opacity: modes[25] ? '' : 0 });
  };

  const fit = () => {
    const [width, height] = getComputedStyle(view).transformOrigin.split(' ').map(parseFloat);
    const [rows, columns] = [host.clientHeight / height, view.clientWidth / width].map((n) => Math.floor(n) || 1);
    view.style.height = `${rows}rem`;
    if (rows === screen.rows.length && columns === screen.columns) return;
    screen.resize(rows, columns);
    if (open()) socket?.send(JSON.stringify({ rows, columns }));
    later();
  };

  const connect = () => {
    const { history, rows, columns } = screen;
    const size = `&rows=${rows.length}&columns=${columns}`;
    const decoder = new TextDecoder();
    let last = state.dataset.lost ?? '';
    screen = new Screen(rows.length, columns);
    if (socket) screen.history = history.concat(rows);
    socket = new WebSocket(location.origin.replace('http', 'ws') + host.dataset.terminal + size);
    socket.binaryType = 'arraybuffer';
    socket.onopen = () => {
      if (again) again.hidden = true;
      state.textContent = '';
      input.focus();
    };
    socket.onmessage = ({ data }) => {
      if (typeof data === 'string') {
        last = JSON.parse(data).failed ?? state.dataset.ended;
        socket?.close();
      } else send(screen.write(decoder.decode(data, { stream: true })));
      later();
    };
    socket.onclose = () => {
      if (again) again.hidden = false;
      state.textContent = last;
    };
  };

  /** @param {CompositionEvent} event */
  const compose = (event) => {
    const now = event.data;
    const ends = event.type === 'compositionend';
    input.className = ends || touch ? '' : 'composing';
    // Touch keyboards buffer whole words, but a pager waits for one key, so send each change immediately.
    if (!ends && !touch) return;
    let same = 0;
    while (same < now.length && now[same] === composed[same]) same++;
    type('\x7f'.repeat(composed.length - same) + now.slice(same));
    composed = ends ? '' : now;
    setTimeout(() => composed || input.className || (input.value = '\u200b'));
  };

  host.onkeydown = (event) => {
    const { key, altKey, ctrlKey, shiftKey } = event;
    // Input methods and touch keyboards send other events.
    if (event.keyCode === 229 || event.metaKey || /^(Shift|Control|Alt)/.test(key)) return;
    const both = ctrlKey && shiftKey && key.toLowerCase();
    // Windows reserves Ctrl+Shift+Escape for the Task Manager, so Enter works too.
    if (both === 'escape' || both === 'enter') input.blur();
    else if (both === 'c') document.execCommand('copy');
    else if (shiftKey && /^Page/.test(key)) view.scrollBy(0, (key === 'PageUp' ? -1 : 1) * view.clientHeight);
    else {
      input.focus();
      // These modifiers type other characters, such as @ and |.
      const types = event.getModifierState('AltGraph') || (altKey && !key[1] && /^Mac/.test(navigator.platform));
      const text = types || !open() ? '' : bytesOf(event, screen.modes[1]);
      if (!text) return;
      type(text);
    }
    event.preventDefault();
  };
  input.oninput = (event) => {
    if (!(event instanceof InputEvent) || /omposition/.test(event.inputType)) return;
    type({ deleteContentBackward: '\x7f', insertLineBreak: '\r' }[event.inputType] ?? event.data ?? '');
    // Some touch keyboards send a deletion only if the field has content.
    input.value = '\u200b';
  };
  input.addEventListener('compositionupdate', compose);
  input.addEventListener('compositionend', compose);
  host.onpaste = (event) => {
    event.preventDefault();
    const text = (event.clipboardData?.getData('text') ?? '').replace(/\r?\n/g, '\r').replace(/\x1b/g, '');
    type(screen.modes[2004] ? `\x1b[200~${text}\x1b[201~` : text);
  };
  host.onclick = () => {
    if (getSelection()?.isCollapsed) input.focus({ preventScroll: true });
  };
  host.onmousedown = ({ button }) => {
    if (button !== 2 || !getSelection()?.isCollapsed) return;
    // The browser's menu can only paste into what is under the pointer.
    Object.assign(input.style, { top: `${view.scrollTop}px`, left: 0, width: '100%', height: '100%', opacity: 0 });
  };
  host.onmousemove = ({ buttons }) => {
    if (!buttons && input.style.width) later();
  };

  host.tabIndex = -1;
  Object.assign(input, {
    ariaLabel: host.ariaLabel, ariaDescription: host.getAttribute('aria-description'),
    autocapitalize: 'off', autocomplete: 'off', autocorrect: false, spellcheck: false, value: '\u200b',
  });
  if (again) again.onclick = connect;
  const keys = document.getElementById('terminal-keys');
  if (keys) {
    keys.hidden = !touch;
    keys.onclick = ({ target }) => {
      const key = target instanceof HTMLElement && target.dataset.key;
      if (key) host.dispatchEvent(new KeyboardEvent('keydown', { key, ctrlKey: !key[1] }));
    };
  }
  new ResizeObserver(fit).observe(host);
  fit();
  connect();
}

// Tests run without a DOM.
if (typeof module === 'object') module.exports = { Screen, bytesOf };
else showTerminal();
