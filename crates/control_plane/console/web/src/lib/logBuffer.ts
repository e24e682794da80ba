// Merges the log lines of several containers by time, within a bound, and across reconnections.
import type { LogSource } from '../api/types.ts';
import { parse, plain, searchPattern, type Style } from './ansi.ts';
import { shortPodName } from './text.ts';

export const MOST_LINES = 100_000;
const MOST_CHARACTERS = 24_000_000;
const LONGEST_LINE = 16_384;

export interface Line {
  id: number;
  source: LogSource;
  /** RFC 3339 with nine decimals. It never decreases within a source. */
  time: string;
  text: string;
  /** The style that the previous line of its source left active. */
  style?: Style;
}

interface Cursor {
  source: LogSource;
  /** The time of the newest line, and how many lines have that time. */
  time: string;
  ties: number;
  /** Set while a new connection repeats known lines: how many it has sent, and how many of them at `time`. */
  replay?: { lines: number; ties: number };
  received: number;
  style?: Style;
}

const byTime = (a: Line, b: Line) => (a.time < b.time ? -1 : a.time > b.time ? 1 : a.id - b.id);

/** The position of the first line at or after `time`. */
export function indexAt(lines: readonly Line[], time: string): number {
  let [low, high] = [0, lines.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((lines[middle]?.time ?? '') < time) low = middle + 1;
    else high = middle;
  }
  return low;
}

export function search(lines: readonly Line[], query: string): readonly Line[] {
  if (!query) return lines;
  const pattern = searchPattern(query);
  return lines.filter(({ text }) => (text.includes('\x1b') ? plain(text) : text).search(pattern) >= 0);
}

export class LogBuffer {
  /** Older lines exist than the buffer holds. */
  truncated = false;
  #lines: Line[] = [];
  #pending: Line[] = [];
  #characters = 0;
  #nextId = 0;
  #cursors = new Map<string, Cursor>();
  #positions: Cursor[] = [];
  #tail: number;

  /** `tail` is the number of existing lines that the server sends for each source. */
  constructor(tail: number) {
    this.#tail = tail;
  }

  /** A new connection starts over. The lines that it repeats are skipped. */
  reconnect(): void {
    for (const cursor of this.#cursors.values()) cursor.replay = { lines: 0, ties: 0 };
  }

  setSources(sources: LogSource[]): void {
    this.#positions = sources.map((source) => {
      const key = `${source.pod}/${source.container}/${source.run}`;
      const cursor = this.#cursors.get(key) ?? { source, time: '', ties: 0, received: 0 };
      this.#cursors.set(key, cursor);
      return cursor;
    });
  }

  add(position: number, time: string, text: string): void {
    const cursor = this.#positions[position];
    if (!cursor || this.#isRepeat(cursor, time)) return;
    cursor.ties = time > cursor.time ? 1 : cursor.ties + 1;
    if (time > cursor.time) cursor.time = time;
    if (++cursor.received === this.#tail) this.truncated = true;
    if (text.endsWith('\r')) text = text.slice(0, -1);
    const style = cursor.style;
    if (text.includes('\x1b')) cursor.style = parse(text, style).style;
    if (text.length > LONGEST_LINE) text = `${text.slice(0, LONGEST_LINE)}… (cut; the download has the whole line)`;
    this.#characters += text.length;
    this.#pending.push({ id: this.#nextId++, source: cursor.source, time: cursor.time, text, style });
  }

  /** Merges the new lines. Returns a new array if there were any. */
  flush(): readonly Line[] {
    if (this.#pending.length === 0) return this.#lines;
    const pending = this.#pending.sort(byTime);
    this.#pending = [];
    const overlap = indexAt(this.#lines, pending[0]?.time ?? '');
    const lines = this.#lines.slice(0, overlap).concat(this.#lines.slice(overlap).concat(pending).sort(byTime));
    let dropped = 0;
    while (lines.length - dropped > MOST_LINES || this.#characters > MOST_CHARACTERS) {
      this.#characters -= lines[dropped++]?.text.length ?? 0;
    }
    if (dropped > 0) this.truncated = true;
    this.#lines = lines.slice(dropped);
    return this.#lines;
  }

  #isRepeat(cursor: Cursor, time: string): boolean {
    const replay = cursor.replay;
    if (!replay) return false;
    if (time < cursor.time || (time === cursor.time && replay.ties++ < cursor.ties)) {
      replay.lines++;
      return true;
    }
    if (replay.lines === 0 && cursor.received > 0) this.#forget(cursor.source);
    cursor.replay = undefined;
    return false;
  }

  /** The new connection does not reach back to the known lines. Keeping them would hide a gap. */
  #forget(source: LogSource): void {
    this.#lines = this.flush().filter((line) => line.source !== source);
    this.#characters = this.#lines.reduce((sum, line) => sum + line.text.length, 0);
    this.truncated = true;
  }
}

/** Names each source by what tells it apart from the others. A single source needs no name. */
export function sourceLabels(sources: LogSource[], job: string): (source: LogSource) => string {
  const differ = (field: keyof LogSource) => sources.some((source) => source[field] !== sources[0]?.[field]);
  const [pods, containers, runs] = [differ('pod'), differ('container'), differ('run')];
  return ({ pod, container, run }) =>
    [pods && shortPodName(pod, job), containers && container, runs && `#${run + 1}`].filter(Boolean).join(' ');
}
