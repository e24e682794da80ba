// The columns of the task table after the index and the state, and which of them fit on the screen.
import type { TaskAttemptRow, TaskRow, TasksWindow } from '../../api/types.ts';
import { bytes, count, duration, UNKNOWN } from '../../lib/format.ts';

export interface Column {
  /** What the server sorts by. */
  key: string;
  title: string;
  /** The least width. */
  rem: number;
  /** Its share of the remaining width. Defaults to `rem`. */
  grow?: number;
  isNumeric: boolean;
  /** It is a parameter or an output. */
  isOwn?: boolean;
  /** If not all columns fit, those with the highest rank are left out. */
  rank: number;
  text: (task: TaskRow) => string;
}

const GAP_REM = 0.75;
const PADDING_REM = 1.75;
/** The index and the state. */
const LEADING_REM = [3.25, 6];
const RESULTS_REM = 5;

function known(value: number | undefined, format: (value: number) => string): string {
  return value === undefined ? UNKNOWN : format(value);
}

export const figures = {
  duration: (attempt?: TaskAttemptRow) => known(attempt?.seconds, (seconds) => duration(seconds * 1000)),
  cpu: (attempt?: TaskAttemptRow) => known(attempt?.cpuPercent, (percent) => `${percent}%`),
  memory: (attempt?: TaskAttemptRow) => known(attempt?.peakMemoryBytes, bytes),
  request: (attempt?: TaskAttemptRow) => known(attempt?.memoryRequestBytes, bytes),
  silent: (attempt?: TaskAttemptRow) => known(attempt?.silentSeconds, (seconds) => duration(seconds * 1000)),
};

export function textColumns(tasks: TasksWindow): Column[] {
  const own = (kind: 'parameter' | 'output') =>
    tasks[`${kind}s`].map((name, at): Column => {
      const longest = Math.max(name.length + 2, ...tasks.rows.map((task) => task[`${kind}s`][at]?.length ?? 0));
      return {
        key: `${kind}.${name}`,
        title: name,
        rem: Math.min(6, Math.max(3, Math.ceil(longest / 2))),
        grow: Math.min(16, Math.max(3, Math.ceil(longest / 2))),
        isNumeric: false,
        isOwn: true,
        rank: at,
        text: (task) => task[`${kind}s`][at] || UNKNOWN,
      };
    });
  const figure = (key: keyof typeof figures, title: string, rank: number): Column => {
    return {
      key,
      title,
      rem: key === 'cpu' ? 3 : 4.25,
      isNumeric: true,
      rank,
      text: (task) => figures[key](task.current),
    };
  };
  const columns = [...own('parameter'), ...own('output')];
  if (tasks.counts.failed || tasks.counts.unfinished || tasks.rows.some((task) => task.cause)) {
    const cause = (task: TaskRow) => task.cause;
    columns.push({ key: 'cause', title: 'Cause', rem: 5, grow: 12, isNumeric: false, rank: 2, text: cause });
  }
  const node = (task: TaskRow) => task.current?.node ?? UNKNOWN;
  columns.push(
    { key: 'node', title: 'Node', rem: 4, grow: 6, isNumeric: false, rank: 8, text: node },
    { key: 'attempts', title: 'Attempts', rem: 4.25, isNumeric: true, rank: 5, text: (task) => count(task.attempts) },
    figure('duration', 'Duration', 2),
    figure('cpu', 'CPU', 7),
    figure('memory', 'Memory', 6),
  );
  return tasks.counts.running ? [...columns, figure('silent', 'Silent', 3)] : columns;
}

/** The columns that fit into `pixels`, in their order. The one with the key `sorted` comes first in importance. */
export function fitting(columns: Column[], pixels: number, sorted: string, hasResults: boolean): Column[] {
  const rem = parseFloat(getComputedStyle(document.documentElement).fontSize);
  const fixed = [...LEADING_REM, ...(hasResults ? [RESULTS_REM] : [])];
  let room = fixed.reduce((left, width) => left - width - GAP_REM, pixels / rem - PADDING_REM + GAP_REM);
  const rank = (column: Column) => (column.key === sorted ? -1 : column.rank);
  const kept = [...columns].sort((a, b) => rank(a) - rank(b)).filter((column) => (room -= GAP_REM + column.rem) >= 0);
  return columns.filter((column) => kept.includes(column));
}

/** The `grid-template-columns` of a row. */
export function gridTemplate(columns: Column[], hasResults: boolean): string {
  const flexible = columns.map(({ rem, grow = rem }) => `minmax(${rem}rem, ${grow}fr)`);
  return [...LEADING_REM.map((rem) => `${rem}rem`), ...flexible, hasResults ? `${RESULTS_REM}rem` : ''].join(' ');
}
