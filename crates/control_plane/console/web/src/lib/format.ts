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

let isUtc = () => false;

/** Makes all times follow a setting: UTC, or else the browser's time zone. */
export function useUtc(setting: () => boolean): void {
  isUtc = setting;
}

/** A date whose UTC fields are what a clock in the displayed time zone shows at `time`. */
function wall(time: number): Date {
  return new Date(isUtc() ? time : time - new Date(time).getTimezoneOffset() * 60_000);
}

export function timeOfDay(time: number, precision: 'minute' | 'second' | 'millisecond' = 'second'): string {
  return wall(time).toISOString().slice(11, { minute: 16, second: 19, millisecond: 23 }[precision]);
}

const zones = new Intl.DateTimeFormat('en-GB', { timeZoneName: 'short' });

/** The displayed time zone at `time`, such as `CET` or `GMT-5`. */
export function zone(time: number): string {
  return isUtc() ? 'UTC' : (zones.formatToParts(time).find((part) => part.type === 'timeZoneName')?.value ?? '');
}

/** Such as `2026-03-04T02:00`, the value of a `datetime-local` input. */
export function inputTime(time: number): string {
  return wall(time).toISOString().slice(0, 16);
}

/** Reads the value of a `date` or `datetime-local` input. A date alone means its first or its last second. */
export function parseTime(text: string, end: 'first' | 'last' = 'first'): number | undefined {
  const [, date, time] = /^(\d{4}-\d\d-\d\d)(?:T(\d\d:\d\d))?$/.exec(text) ?? [];
  const clock = end === 'first' ? `${time ?? '00:00'}:00` : `${time ?? '23:59'}:59`;
  const parsed = Date.parse(`${date}T${clock}${isUtc() ? 'Z' : ''}`);
  return date && !Number.isNaN(parsed) ? parsed : undefined;
}

/** Such as `2026-03-04 02:00:00 CET`. */
export function dateTime(time: number): string {
  return `${inputTime(time).slice(0, 10)} ${timeOfDay(time)} ${zone(time)}`;
}

const days = new Intl.DateTimeFormat('en-US', { month: 'short', day: 'numeric', timeZone: 'UTC' });
const weekdays = new Intl.DateTimeFormat('en-US', { weekday: 'short', timeZone: 'UTC' });

/** Such as `Mar 4`. */
export function day(time: number): string {
  return days.format(wall(time));
}

export function weekday(time: number): string {
  return weekdays.format(wall(time));
}

/** Like `dateTime`, without the year: `Mar 4 02:00:00 CET`. */
export function shortDateTime(time: number): string {
  return `${day(time)} ${timeOfDay(time)} ${zone(time)}`;
}

/** A scheduled time, with seconds only if it has some: `Mar 4 02:00`. */
export function scheduledTime(time: number): string {
  return `${day(time)} ${timeOfDay(time).replace(/:00$/, '')}`;
}

/** The next four of midnight, 06:00, noon and 18:00. */
export function nextQuarters(time: number): number[] {
  const quarter = 6 * 3_600_000;
  const last = Math.floor(+wall(time) / quarter);
  return [1, 2, 3, 4].flatMap((n) => parseTime(new Date((last + n) * quarter).toISOString().slice(0, 16)) ?? []);
}

export function bytes(value: number): string {
  const power = Math.min(4, Math.max(0, Math.floor(Math.log2(value) / 10)));
  const scaled = value / 1024 ** power;
  return `${Number(scaled.toFixed(scaled < 10 ? 1 : 0))} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}
