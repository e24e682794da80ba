// Turns a log line with terminal escape sequences into styled parts. Nothing here produces HTML.
import { printable } from './text.ts';

/** Colours are reduced to the theme's own, so that they are readable on both backgrounds. */
export type Colour = 'red' | 'green' | 'yellow' | 'blue' | 'magenta' | 'cyan' | 'grey';

export interface Style {
  colour?: Colour;
  background?: Colour;
  bold?: boolean;
  dim?: boolean;
  italic?: boolean;
  underline?: boolean;
}

export interface Part extends Style {
  text: string;
  /** The part is a match of the search. */
  match?: boolean;
}

const BASIC = ['grey', 'red', 'green', 'yellow', 'blue', 'magenta', 'cyan', undefined] as const;
// A control sequence (CSI), a terminated operating system command (OSC), or a choice of character set.
// eslint-disable-next-line no-control-regex
const ESCAPE = /\x1b(?:\[([0-?]*)[ -/]*([@-~])|\][^\x07\x1b]*(?:\x07|\x1b\\)|[()][0-9A-B])/g;

function nearest(red: number, green: number, blue: number): Colour | undefined {
  const [low, high] = [Math.min(red, green, blue), Math.max(red, green, blue)];
  if (high - low < 40) return high < 170 ? 'grey' : undefined;
  const bit = (channel: number) => Number(channel > (low + high) / 2);
  return BASIC[bit(red) + 2 * bit(green) + 4 * bit(blue)];
}

/** Consumes the arguments of code 38 or 48: `5;INDEX` or `2;RED;GREEN;BLUE`. */
function extended(codes: number[]): Colour | undefined {
  if (codes.shift() === 2) {
    const [red = 0, green = 0, blue = 0] = codes.splice(0, 3);
    return nearest(red, green, blue);
  }
  const index = codes.shift() ?? 7;
  if (index < 16) return BASIC[index % 8];
  if (index >= 232) return index < 248 ? 'grey' : undefined;
  const level = (unit: number) => (Math.floor((index - 16) / unit) % 6) * 51;
  return nearest(level(36), level(6), level(1));
}

function restyle(before: Style, parameters: string): Style {
  let style = { ...before };
  const codes = parameters.replaceAll('::', ':').split(/[;:]/).map(Number);
  for (let code = codes.shift(); code !== undefined; code = codes.shift()) {
    if (code === 0) style = {};
    else if (code === 1) style.bold = true;
    else if (code === 2) style.dim = true;
    else if (code === 22) style.bold = style.dim = false;
    else if (code === 3 || code === 23) style.italic = code === 3;
    else if (code === 4 || code === 24) style.underline = code === 4;
    else if (code === 38) style.colour = extended(codes);
    else if (code === 48) style.background = extended(codes);
    else if ((code >= 30 && code <= 39) || (code >= 90 && code <= 97)) style.colour = BASIC[code % 10];
    else if ((code >= 40 && code <= 49) || (code >= 100 && code <= 107)) style.background = BASIC[code % 10];
  }
  return style;
}

/** Splits a line into parts, starting in `style`. Also returns the style in which the next line starts. */
export function parse(line: string, style: Style = {}): { parts: Part[]; style: Style } {
  const parts: Part[] = [];
  let from = 0;
  const add = (to: number) => {
    if (to > from) parts.push({ ...style, text: printable(line.slice(from, to)) });
  };
  for (const escape of line.matchAll(ESCAPE)) {
    add(escape.index);
    from = escape.index + escape[0].length;
    if (escape[2] === 'm') style = restyle(style, escape[1] ?? '');
  }
  add(line.length);
  return { parts, style };
}

/** The text that a line shows, without its styles. */
export function plain(line: string): string {
  return printable(line.replace(ESCAPE, ''));
}

/** A pattern that finds `query` literally, in any case. */
export function searchPattern(query: string): RegExp {
  return new RegExp(query.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&'), 'gi');
}

/** Splits parts further so that each match of `query` is marked, also where it spans several styles. */
export function highlight(parts: Part[], query: string): Part[] {
  if (!query) return parts;
  const text = parts.map((part) => part.text).join('');
  const matched = new Uint8Array(text.length);
  for (const match of text.matchAll(searchPattern(query))) matched.fill(1, match.index, match.index + match[0].length);
  const result: Part[] = [];
  let start = 0;
  for (const part of parts) {
    const end = start + part.text.length;
    for (let at = start + 1; at <= end; at++) {
      if (at < end && matched[at] === matched[start]) continue;
      result.push({ ...part, text: text.slice(start, at), match: matched[start] === 1 });
      start = at;
    }
  }
  return result;
}
