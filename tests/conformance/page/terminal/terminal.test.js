// Tests Screen with synthetic escape sequences and with recorded output of real programs. streams.json holds the
// recordings and their rendering by the terminal emulator pyte.
'use strict';
const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Screen, bytesOf } = require('../../../../ui/src/terminal.js');
const streams = require('./streams.json');

const lineOf = (row) => Array.from(row, ({ text }) => text).join('').trimEnd();
const linesOf = (screen) => screen.rows.map(lineOf);
const shown = (text, height = 4, columns = 10) => {
  const screen = new Screen(height, columns);
  screen.write(text);
  return linesOf(screen).join('\n').trimEnd();
};

/** Run-length encodes a row's styles as pyte reports them: blank cells have only a background. */
function stylesOf(row) {
  const runs = [];
  for (let x = 0; x < 80; x++) {
    const { text, style } = row[x] ?? { text: ' ', style: '' };
    const one = style.split(' ').filter((name) => name && (text.trim() || name.startsWith('back'))).sort().join(' ');
    if (runs.at(-1)?.one === one) runs.at(-1).count++;
    else runs.push({ one, count: 1 });
  }
  return runs.map(({ one, count }) => `${count} ${one}`.trim()).join(',');
}

for (const [name, { bytes, lines, cursor, styles }] of Object.entries(streams)) {
  test(`${name} looks as pyte shows it, however the bytes arrive`, () => {
    const data = Buffer.from(bytes, 'base64');
    for (const size of [data.length, 4095, 7, 1]) {
      const screen = new Screen(24, 80);
      const decoder = new TextDecoder();
      for (let at = 0; at < data.length; at += size) {
        screen.write(decoder.decode(data.subarray(at, at + size), { stream: true }));
      }
      assert.deepEqual(linesOf(screen).map((line) => line.normalize()), lines);
      assert.deepEqual([screen.y, screen.x], cursor);
      assert.deepEqual(screen.rows.map(stylesOf), styles);
    }
  });
}

test('lines wrap when the next character comes', () => {
  assert.equal(shown('0123456789\r\nnext'), '0123456789\nnext');
  assert.equal(shown('0123456789ab'), '0123456789\nab');
  assert.equal(shown('\x1b[?7l0123456789ab'), '012345678b');
  assert.equal(shown('012345678한'), '012345678\n한');
  const screen = new Screen(4, 10);
  screen.write('0123456789ab\r\nc');
  assert.deepEqual(screen.rows.map(({ wrapped }) => Boolean(wrapped)), [true, false, false, false]);
});

test('half a wide character does not stay', () => {
  assert.equal(shown('한글\x1b[2Gx'), ' x글');
  assert.equal(shown('한글\x1b[3Gx'), '한x');
  assert.equal(shown('한글\x1b[2G\x1b[K'), '');
  assert.equal(shown('한글자\x1b[2G\x1b[P'), ' 글자');
});

test('accents join the character before them, and floods of them end', () => {
  assert.equal(shown('e\u0301한\u0301x'), 'e\u0301한\u0301x');
  assert.equal(shown('\u1112\u1161\u11ab|'), '\u1112\u1161\u11ab|');
  assert.equal(shown('\u0301a\u202e\u200db'), 'ab');
  assert.ok(shown(`a${'\u0301'.repeat(10000)}`).length < 30);
});

test('the alternate screen preserves the primary screen', () => {
  const screen = new Screen(4, 10);
  screen.write('one\r\ntwo\x1b[31m\x1b[?1049h\x1b[H\x1b[2J\x1b[mother\r\n\r\n\r\n\r\n\r\n');
  assert.equal(linesOf(screen).join(''), '');
  assert.equal(screen.history.length, 0);
  screen.resize(3, 12);
  screen.write('\x1b[?1049l!');
  assert.deepEqual(linesOf(screen), ['one', 'two!', '']);
  assert.equal(screen.rows[1][3].style, ' ink-1');
});

test('scrollback is kept up to a limit', () => {
  const screen = new Screen(4, 10);
  screen.write([...Array(5000).keys()].join('\r\n'));
  assert.ok(screen.history.length >= 1000 && screen.history.length <= 1100);
  assert.equal(lineOf(screen.history.at(-1)), '4995');
  screen.write('\x1b[2;3r\x1b[3H\n\n\n');
  assert.equal(lineOf(screen.history.at(-1)), '4995');
  screen.resize(2, 10);
  assert.equal(lineOf(screen.history.at(-1)), '4996');
  screen.write('\x1b[3J');
  assert.equal(screen.history.length, 0);
});

test('scroll regions and origin mode', () => {
  assert.equal(shown('a\r\nb\r\nc\r\nd\x1b[2;3r\x1b[3H\n'), 'a\nc\n\nd');
  assert.equal(shown('a\r\nb\r\nc\r\nd\x1b[2;3r\x1b[2H\x1bM'), 'a\n\nb\nd');
  assert.equal(shown('\x1b[2;3r\x1b[?6hx\x1b[2;2Hy'), '\nx\n y');
  assert.equal(shown('a\r\nb\r\nc\r\nd\x1b[2H\x1b[L'), 'a\n\nb\nc');
  assert.equal(shown('a\r\nb\r\nc\r\nd\x1b[2H\x1b[M'), 'a\nc\nd');
  assert.equal(shown('\x1b[9;2r\x1b[99;99rx'), 'x');
});

test('characters are inserted, deleted and repeated', () => {
  assert.equal(shown('abc\x1b[2G\x1b[2@'), 'a  bc');
  assert.equal(shown('abcdef\x1b[2G\x1b[2P'), 'adef');
  assert.equal(shown('abcdef\x1b[2G\x1b[2X'), 'a  def');
  assert.equal(shown('-\x1b[5b'), '------');
  assert.equal(shown('a\tb\x1b[Zc'), 'a       c');
  assert.equal(shown('\x1b(0lqk\x1b(Blqk'), '┌─┐lqk');
});

test('colours', () => {
  const styleOf = (codes) => {
    const screen = new Screen(2, 9);
    screen.write(`\x1b[${codes}mx`);
    return screen.rows[0][0].style.trim();
  };
  assert.equal(styleOf('1;31;42'), 'm-1 ink-1 back-2');
  assert.equal(styleOf('95;101'), 'ink-13 back-9');
  assert.equal(styleOf('38;5;208;48;2;1;2;3;4'), 'ink-rgb(255,135,0) back-rgb(1,2,3) m-4');
  assert.equal(styleOf('38;5;9;48;5;244'), 'ink-9 back-rgb(128,128,128)');
  assert.equal(styleOf('1;2;4;31;22;24;39'), '');
  assert.equal(styleOf('31;'), '');
  assert.match(styleOf('58;5;1;7'), /^(none-1 )?m-7$/);
});

test('terminal reports', () => {
  const screen = new Screen(4, 10);
  assert.equal(screen.write('ab\x1b[6n\x1b[c'), '\x1b[1;3R\x1b[?62;22c');
  assert.equal(screen.write('x\x1b[?1049h'), '');
  assert.equal(screen.write('\x1b[6n'), '\x1b[1;4R');
  assert.equal(screen.write('\x1b[?1049l'), '');
});

test('unknown sequences are ignored', () => {
  assert.equal(shown('a\x1b]0;<b>t</b>\x07b\x1b]8;;http://x\x1b\\c\x1b]8;;\x1b\\d\x1bPq#0\x1b\\e\x1b_x\x1b\\f'), 'abcdef');
  assert.equal(shown('a\x1b[>4;2m\x1b[?2026h\x1b[22;0;0t\x1b[2 q\x1b[!p\x1b=\x1b>\x1b%G\x1b[?$pb\x00\x7f\x9b'), 'ab');
});

test('unterminated sequences use bounded memory, and random input is safe', () => {
  const screen = new Screen(24, 80);
  for (const begin of ['\x1b]0;', '\x1b[']) {
    screen.write(begin);
    for (let at = 0; at < 100; at++) screen.write('1'.repeat(10000));
    assert.ok(screen.begun.length < 100);
    screen.write('\x07m\x1bc');
  }
  let seed = 1;
  const next = (top) => (seed = (seed * 48271) % 2147483647) % top;
  const some = ['\x1b[', '\x1b', ';', '한', '\u0301', '?', '\n', '\x1b[?1049', '9', '0', '1', ...'hlrmHJKLMPSTX@bABCDEFGdZsuc78(n'];
  for (let at = 0; at < 3000; at++) {
    screen.write(Array.from({ length: 30 }, () => some[next(some.length)]).join(''));
    if (at % 50 === 0) screen.resize(1 + next(30), 2 + next(90));
    assert.ok(screen.rows.every(Array.isArray) && screen.rows[screen.y] && screen.x <= screen.columns);
    assert.ok(screen.bottom < screen.rows.length && screen.top <= screen.bottom);
  }
});

test('keys', () => {
  const sent = (key, code = '', held = '', arrows = false) => bytesOf({
    key, code, shiftKey: held.includes('s'), altKey: held.includes('a'), ctrlKey: held.includes('c'),
  }, arrows);
  assert.equal(sent('ArrowUp'), '\x1b[A');
  assert.equal(sent('ArrowUp', '', '', true), '\x1bOA');
  assert.equal(sent('ArrowUp', '', 'c', true), '\x1b[1;5A');
  assert.equal(sent('F1') + sent('F5') + sent('F12', '', 's'), '\x1bOP\x1b[15~\x1b[24;2~');
  assert.equal(sent('c', 'KeyC', 'c') + sent('с', 'KeyC', 'c') + sent('ㅊ', 'KeyC', 'c'), '\x03\x03\x03');
  assert.equal(sent('b', 'KeyB', 'a') + sent('B', 'KeyB', 'as') + sent('Backspace', '', 'a'), '\x1bb\x1bB\x1b\x7f');
  assert.equal(sent('Tab', '', 's'), '\x1b[Z');
  for (const [key, held] of [['a', ''], ['한', ''], ['R', 'cs'], ['1', 'c'], ['+', 'c'], ['Unidentified', ''], ['Dead', 'a']]) {
    assert.equal(sent(key, '', held), '');
  }
});
