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

/** Makes all times follow a setting that replaces every time zone with UTC. */
export function useUtc(setting: () => boolean): void {
  isUtc = setting;
}

/** An IANA name, or an offset such as `+01:00`. Without one, a function uses the browser's time zone. */
type Zone = string;

const isOffset = (name?: Zone): name is Zone => /^[+-]/.test(name ?? '');
const namers = new Map<string, Intl.DateTimeFormat>();

function zoneName(time: number, timeZone: Zone | undefined, timeZoneName: 'short' | 'longOffset'): string {
  const key = `${timeZone} ${timeZoneName}`;
  try {
    if (!namers.has(key)) namers.set(key, new Intl.DateTimeFormat('en-GB', { timeZone, timeZoneName }));
  } catch {
    // The server's time zone database can be newer than the browser's.
    return 'UTC';
  }
  return (
    namers
      .get(key)
      ?.formatToParts(time)
      .find((part) => part.type === 'timeZoneName')?.value ?? ''
  );
}

/** The milliseconds by which the displayed time is ahead of UTC. */
function offset(time: number, tz?: Zone): number {
  if (isUtc()) return 0;
  if (!tz) return -new Date(time).getTimezoneOffset() * 60_000;
  const [, sign, hours = 0, minutes = 0] =
    /(.)(\d\d):(\d\d)/.exec(isOffset(tz) ? tz : zoneName(time, tz, 'longOffset')) ?? [];
  return (sign === '+' ? 60_000 : -60_000) * (Number(hours) * 60 + Number(minutes));
}

/** A date whose UTC fields are what a clock in the displayed time zone shows at `time`. */
function wall(time: number, tz?: Zone): Date {
  return new Date(time + offset(time, tz));
}

export function timeOfDay(time: number, precision: 'minute' | 'second' | 'millisecond' = 'second', tz?: Zone): string {
  return wall(time, tz).toISOString().slice(11, { minute: 16, second: 19, millisecond: 23 }[precision]);
}

/** The displayed time zone at `time`, such as `CET` or `GMT-5`. */
export function zone(time: number, tz?: Zone): string {
  if (isUtc() || tz === '+00:00') return 'UTC';
  return isOffset(tz) ? `GMT${tz.replace(/^(.)0|:00$/g, '$1')}` : zoneName(time, tz, 'short');
}

/** Such as `2026-03-04T02:00`, the value of a `datetime-local` input. */
export function inputTime(time: number, tz?: Zone): string {
  return wall(time, tz).toISOString().slice(0, 16);
}

/** Reads the value of a `date` or `datetime-local` input. `end` selects the first or the last second that it can mean. */
export function parseTime(text: string, end: 'first' | 'last' = 'first', tz?: Zone): number | undefined {
  const [, date, time] = /^(\d{4}-\d\d-\d\d)(?:T(\d\d:\d\d))?$/.exec(text) ?? [];
  const clock = end === 'first' ? `${time ?? '00:00'}:00` : `${time ?? '23:59'}:59`;
  const shown = Date.parse(`${date}T${clock}Z`);
  if (!date || Number.isNaN(shown)) return undefined;
  // At a daylight saving transition, a local time occurs twice or never.
  const candidates = [-86_400_000, 86_400_000].map((distance) => shown - offset(shown + distance, tz));
  return candidates.filter((at) => +wall(at, tz) === shown).at(end === 'first' ? 0 : -1) ?? candidates[0];
}

/** Such as `2026-03-04 02:00:00 CET`. */
export function dateTime(time: number, tz?: Zone): string {
  return `${inputTime(time, tz).slice(0, 10)} ${timeOfDay(time, 'second', tz)} ${zone(time, tz)}`;
}

const days = new Intl.DateTimeFormat('en-US', { month: 'short', day: 'numeric', timeZone: 'UTC' });
const weekdays = new Intl.DateTimeFormat('en-US', { weekday: 'short', timeZone: 'UTC' });

/** Such as `Mar 4`. */
export function day(time: number, tz?: Zone): string {
  return days.format(wall(time, tz));
}

export function weekday(time: number, tz?: Zone): string {
  return weekdays.format(wall(time, tz));
}

export function year(time: number, tz?: Zone): number {
  return wall(time, tz).getUTCFullYear();
}

/** Like `dateTime`, without the year: `Mar 4 02:00:00 CET`. */
export function shortDateTime(time: number): string {
  return `${day(time)} ${timeOfDay(time)} ${zone(time)}`;
}

const shortTime = (time: number, tz?: Zone) => timeOfDay(time, 'second', tz).replace(/:00$/, '');

/** A scheduled time, with seconds only if it has some: `Mar 4 02:00`. */
export function scheduledTime(time: number, tz?: Zone): string {
  return `${day(time, tz)} ${shortTime(time, tz)}`;
}

/** Such as `Wed Mar 4, 2026 02:00 CET`. */
export function longTime(time: number, tz?: Zone): string {
  return `${weekday(time, tz)} ${day(time, tz)}, ${year(time, tz)} ${shortTime(time, tz)} ${zone(time, tz)}`;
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
