// Maps times to positions along an axis.

export interface Span {
  from: number;
  to: number;
}

const STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200, 86_400];

/** The position of `time` in percent, clamped to the axis. */
export function position(span: Span, time: number): number {
  return span.to > span.from ? Math.min(100, Math.max(0, ((time - span.from) / (span.to - span.from)) * 100)) : 0;
}

/** Round offsets from the start of the span, in milliseconds: zero and at most `most` others. */
export function ticks(span: Span, most: number): number[] {
  const seconds = Math.max(0, span.to - span.from) / 1000;
  const step = STEPS.find((size) => seconds / size <= most) ?? Math.ceil(seconds / most / 86_400) * 86_400;
  return Array.from({ length: Math.floor(seconds / step) + 1 }, (_, index) => index * step * 1000);
}
