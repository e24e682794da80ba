// Which part of a long list is requested, and how its order is held still.

export interface Range {
  from: number;
  rows: number;
}

const STEP = 20;
export const MOST_ROWS = 200;
export const FIRST_RANGE: Range = { from: 0, rows: 80 };

/** The visible rows and a margin. It moves in steps, so that most scrolling needs no request. */
export function rangeFor(firstVisible: number, visible: number): Range {
  return {
    from: Math.max(0, Math.floor(firstVisible / STEP) - 1) * STEP,
    rows: Math.min(MOST_ROWS, Math.max(FIRST_RANGE.rows, (Math.ceil(visible / STEP) + 2) * STEP)),
  };
}

export interface Slot<Row> {
  key: string;
  row: Row;
  /** The server no longer sends this row, so it may be out of date. */
  departed?: boolean;
}

/** Keeps the order of `shown`, with the contents of `latest`. New rows go to the end if `append` is set. */
export function holdOrder<Row>(shown: Slot<Row>[], latest: Slot<Row>[], append: boolean): Slot<Row>[] {
  const unplaced = new Map(latest.map((slot) => [slot.key, slot]));
  const held = shown.map((slot) => {
    const update = unplaced.get(slot.key);
    unplaced.delete(slot.key);
    return update ?? { ...slot, departed: true };
  });
  return append ? [...held, ...unplaced.values()] : held;
}

export function sameOrder<Row>(left: Slot<Row>[], right: Slot<Row>[]): boolean {
  return left.length === right.length && left.every((slot, index) => slot.key === right[index]?.key);
}
