// Numbers and times as people read them. Times are milliseconds since the Unix epoch.

const UNITS = [
  ['d', 86_400],
  ['h', 3_600],
  ['m', 60],
  ['s', 1],
] as const;

/** Stands for a value that is not known, which is different from zero. */
export const UNKNOWN = '–';

const integers = new Intl.NumberFormat('en-US');

export function count(value: number | undefined): string {
  return value === undefined ? UNKNOWN : integers.format(value);
}

export function plural(value: number, noun: string): string {
  return `${count(value)} ${noun}${value === 1 ? '' : 's'}`;
}

/** A duration in its largest units, such as `4m 12s`. */
export function duration(milliseconds: number, units = 2): string {
  let seconds = Math.floor(milliseconds / 1000);
  if (seconds < 1) return '<1s';
  const first = UNITS.findIndex(([, size]) => seconds >= size);
  const parts = [];
  for (const [suffix, size] of UNITS.slice(first, first + units)) {
    if (seconds >= size) parts.push(`${Math.floor(seconds / size)}${suffix}`);
    seconds %= size;
  }
  return parts.join(' ');
}

export function relative(time: number, now: number): string {
  if (Math.abs(now - time) < 2000) return 'now';
  return time < now ? `${duration(now - time, 1)} ago` : `in ${duration(time - now, time - now < 3_600_000 ? 1 : 2)}`;
}

const pad = (value: number, width = 2) => String(value).padStart(width, '0');

/** The local time of day. */
export function timeOfDay(time: number, precision: 'minute' | 'second' | 'millisecond' = 'second'): string {
  const date = new Date(time);
  const minute = `${pad(date.getHours())}:${pad(date.getMinutes())}`;
  if (precision === 'minute') return minute;
  return `${minute}:${pad(date.getSeconds())}${precision === 'second' ? '' : `.${pad(date.getMilliseconds(), 3)}`}`;
}

const zones = new Intl.DateTimeFormat('en-GB', { timeZoneName: 'short' });

/** The browser's time zone at `time`, such as `CET` or `GMT-5`. */
export function zone(time: number): string {
  return zones.formatToParts(time).find((part) => part.type === 'timeZoneName')?.value ?? '';
}

/** The local date and time, such as `2026-03-04 02:00:00 CET`. */
export function dateTime(time: number): string {
  const date = new Date(time);
  return `${date.getFullYear()}-${pad(date.getMonth() + 1)}-${pad(date.getDate())} ${timeOfDay(time)} ${zone(time)}`;
}

const days = new Intl.DateTimeFormat('en-US', { month: 'short', day: 'numeric' });

/** Like `dateTime`, without the year: `Mar 4 02:00:00 CET`. */
export function shortDateTime(time: number): string {
  return `${days.format(time)} ${timeOfDay(time)} ${zone(time)}`;
}

export function bytes(value: number): string {
  const power = Math.min(4, Math.max(0, Math.floor(Math.log2(value) / 10)));
  const scaled = value / 1024 ** power;
  return `${Number(scaled.toFixed(scaled < 10 ? 1 : 0))} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}
