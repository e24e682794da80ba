// The parameters of a sweep's tasks. A row is fetched when it is first shown, together with the others on screen.
import { createContext } from 'svelte';
import { SvelteMap } from 'svelte/reactivity';
import { ApiError, json } from '../api/http.ts';
import type { JobPage, TaskParameters } from '../api/types.ts';
import { withParams } from '../lib/routes.ts';

const BATCH = 40;
const RETRY_DELAY = 3000;

export class Parameters {
  error = $state('');
  readonly #page: JobPage | undefined;
  readonly #rows = new SvelteMap<number, TaskParameters>();
  #wanted: number[] = [];

  constructor(page?: JobPage) {
    this.#page = page;
  }

  /** Undefined until the row has arrived, and for a Job without parameters. */
  get(index?: number): TaskParameters | undefined {
    if (!this.#page?.sweep || index === undefined) return;
    const [row, { job }] = [this.#rows.get(index), this.#page];
    if (!row && !this.#wanted.includes(index) && this.#wanted.push(index) === 1) setTimeout(() => this.#fetch(job));
    return row;
  }

  close(): void {
    this.#wanted = [];
  }

  async #fetch({ ns, name, uid }: JobPage['job']): Promise<void> {
    while (this.#wanted.length > 0) {
      const batch = this.#wanted.slice(-BATCH).sort((a, b) => a - b);
      try {
        const url = withParams('/ui/api/parameters', { ns, name, uid, indexes: batch.join() });
        for (const row of await json<TaskParameters[]>(url)) this.#rows.set(row.index, row);
        [this.error, this.#wanted] = ['', this.#wanted.filter((index) => !batch.includes(index))];
      } catch (thrown) {
        const error = ApiError.from(thrown);
        this.error = error.message;
        if (!error.transient) return;
        await new Promise((resolve) => setTimeout(resolve, RETRY_DELAY));
      }
    }
  }
}

/** Looks up a row of the Job whose page is open. */
export const [getLookup, setLookup] = createContext<Parameters['get']>();
