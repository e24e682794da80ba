// The axes of a scatter plot.

export interface Axis {
  /** From 0 to 1. */
  position: (value: number) => number;
  ticks: { value: number; label: string }[];
  isLog: boolean;
}

const TICKS_MAX = 8;
/** Keeps points off the frame. */
const MARGIN = 0.04;

/** Such as `0.25`, `1200` or `1e-7`. */
export function shortNumber(value: number): string {
  const rounded = Number(value.toPrecision(10));
  const size = Math.abs(rounded);
  return size !== 0 && (size < 1e-4 || size >= 1e7) ? rounded.toExponential().replace('e+', 'e') : String(rounded);
}

function between(low: number, high: number): (value: number) => number {
  // Halves, because the difference of two finite numbers can overflow.
  return (value) => (high > low ? MARGIN + (1 - 2 * MARGIN) * ((value / 2 - low / 2) / (high / 2 - low / 2)) : 0.5);
}

/** Whether positive values span two decades, and most of them would crowd at one end of a linear axis. */
function suitsLog(values: number[]): boolean {
  const distinct = [...new Set(values)].sort((a, b) => a - b);
  const low = distinct[0] ?? 0;
  const high = distinct.at(-1) ?? 0;
  return low > 0 && high / low >= 99.9 && (distinct[(distinct.length - 1) >> 1] ?? 0) <= high / 8;
}

export function numericAxis(values: number[]): Axis {
  const low = Math.min(...values);
  const high = Math.max(...values);
  const labelled = (value: number) => ({ value, label: shortNumber(value) });
  if (suitsLog(values)) {
    const first = Math.ceil(Math.log10(low) - 1e-9);
    const decades = Math.floor(Math.log10(high) + 1e-9) - first + 1;
    const step = Math.ceil(decades / TICKS_MAX);
    const powers = Array.from({ length: Math.ceil(decades / step) }, (_, at) => Number(`1e${first + at * step}`));
    const position = between(Math.log10(low), Math.log10(high));
    return { position: (value) => position(Math.log10(value)), ticks: powers.map(labelled), isLog: true };
  }
  const least = high / (TICKS_MAX - 2) - low / (TICKS_MAX - 2);
  const unit = 10 ** Math.floor(Math.log10(least));
  const step = unit * ([1, 2, 5].find((factor) => unit * factor >= least) ?? 10);
  const round = Array.from({ length: TICKS_MAX }, (_, at) => (Math.ceil(low / step) + at) * step);
  const within = step > 0 ? round.filter((value) => value <= high + step / 1e6) : [low];
  return { position: between(low, high), ticks: within.map(labelled), isLog: false };
}

/** The values are positions in `names`. */
export function categoryAxis(names: string[]): Axis {
  const step = Math.ceil(names.length / TICKS_MAX);
  const ticks = names.map((label, value) => ({ value, label })).filter(({ value }) => value % step === 0);
  return { position: (value) => (value + 0.5) / names.length, ticks, isLog: false };
}
