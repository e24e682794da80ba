// Keeps the rows of a live list in their places while the pointer or the focus is in it.
import { on } from 'svelte/events';
import { holdOrder, MOST_ROWS, sameOrder, type Slot } from '../lib/window.ts';

interface Source<Row> {
  page?: { total: number; from: number; rows: Row[] };
  /** Changes with the filters. Rows of other filters are never held. */
  filters: string;
}

export class HeldOrder<Row> {
  readonly slots: Slot<Row>[];
  /** The server's order differs from the one that is shown. */
  readonly changed: boolean;
  #pointing = $state(false);
  #focused = $state(false);
  #updates = $state(0);

  constructor(source: () => Source<Row>, key: (row: Row) => string) {
    const latest = $derived(source().page?.rows.map((row): Slot<Row> => ({ key: key(row), row })) ?? []);
    let previous = { id: '', slots: [] as Slot<Row>[] };
    this.slots = $derived.by(() => {
      const { page, filters } = source();
      const id = `${filters} ${page?.from} ${this.#updates}`;
      const hold = (this.#pointing || this.#focused) && id === previous.id;
      // A window that moves over a longer list would grow without end.
      const append = previous.slots.length < Math.max(latest.length, page?.total === latest.length ? MOST_ROWS : 0);
      previous = { id, slots: hold ? holdOrder(previous.slots, latest, append) : latest };
      return previous.slots;
    });
    this.changed = $derived(!sameOrder(this.slots, latest));
  }

  attach = (list: HTMLElement): (() => void) => {
    const listeners = [
      on(list, 'pointerenter', (event) => (this.#pointing = event.pointerType === 'mouse')),
      on(list, 'pointerleave', () => (this.#pointing = false)),
      on(list, 'focusin', () => (this.#focused = true)),
      // Removing a focused row sends this event in the middle of an update, where state must not change.
      on(list, 'focusout', () => setTimeout(() => (this.#focused = list.matches(':focus-within')))),
    ];
    return () => {
      listeners.forEach((remove) => remove());
      setTimeout(() => (this.#pointing = false));
    };
  };

  update(): void {
    this.#updates++;
  }
}
