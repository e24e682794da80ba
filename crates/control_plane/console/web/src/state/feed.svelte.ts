// Connects streams to components. A stream is open only while its component exists and the tab is visible.
import { untrack } from 'svelte';
import { SvelteSet } from 'svelte/reactivity';
import type { ApiError } from '../api/http.ts';
import { follow } from '../api/stream.ts';
import { withParams, type Params } from '../lib/routes.ts';
import { clock } from './clock.svelte.ts';

const feeds = new SvelteSet<Feed>();
let visible = $state(!document.hidden);
document.addEventListener('visibilitychange', () => (visible = !document.hidden));

/** The state of all streams on the page. */
export const connection = {
  get busy(): boolean {
    return [...feeds].some((feed) => feed.busy);
  },
  get lost(): { since: number; message: string } | undefined {
    return [...feeds].find((feed) => feed.lost)?.lost;
  },
};

interface Options<T> {
  /** The stream is opened again when this changes, and closed while it is undefined. */
  url: () => string | undefined;
  opened?: () => void;
  message: (message: T) => void;
}

/** The state of one stream. Create it while a component initializes. */
export class Feed {
  /** Nothing has arrived yet for the current URL. */
  busy = $state(true);
  /** The server cannot be reached, so what is shown may be out of date. */
  lost = $state.raw<{ since: number; message: string }>();
  /** The server has refused the request. */
  error = $state.raw<ApiError>();
  #attempt = $state(0);

  protected connect<T>(options: Options<T>): void {
    const url = $derived(options.url());
    $effect(() => {
      feeds.add(this);
      return () => feeds.delete(this);
    });
    $effect(() => {
      void this.#attempt;
      if (!url || !visible) return;
      const controller = new AbortController();
      this.busy = true;
      const message = (value: T) => {
        this.busy = false;
        this.lost = this.error = undefined;
        options.message(value);
      };
      const failed = (error: ApiError) => {
        if (error.transient) this.lost = { since: this.lost?.since ?? clock.now, message: error.message };
        else [this.busy, this.lost, this.error] = [false, undefined, error];
      };
      untrack(() => void follow(url, { opened: options.opened, message, failed }, controller.signal));
      return () => controller.abort();
    });
  }

  retry(): void {
    this.#attempt++;
  }
}

/** The latest value of a `/ui/rows` stream. */
export class Live<T> extends Feed {
  /** Undefined until it is known. After a change of filters it is the previous value for as long as `busy` is set. */
  value = $state.raw<T>();
  /** Identifies the filters that `value` belongs to. */
  filters = $state('');

  constructor(kind: string, filters: () => Params, range: () => Params = () => ({})) {
    super();
    const base = $derived(withParams(`/ui/rows/${kind}`, filters()));
    this.connect<T>({
      url: () => withParams(base, range()),
      message: (value) => ([this.value, this.filters] = [value, base]),
    });
    $effect(() => {
      if (this.error) this.value = undefined;
    });
  }
}

/** A value that is too expensive to follow. It is read once for each URL. */
export class Once<T> extends Feed {
  #read = $state.raw<{ url: string; value: T }>();
  readonly #url: () => string;

  constructor(url: () => string) {
    super();
    this.#url = url;
    this.connect<T>({
      url: () => (this.value ? undefined : url()),
      message: (value) => (this.#read = { url: url(), value }),
    });
    $effect(() => {
      if (!this.value) this.#read = undefined;
    });
  }

  get value(): T | undefined {
    return this.#read?.url === this.#url() ? this.#read.value : undefined;
  }
}
