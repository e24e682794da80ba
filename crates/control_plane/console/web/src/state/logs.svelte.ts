// The merged logs of a Job. The lines are kept outside Svelte's reactivity, and published twice a second at most.
import type { LogMessage, LogSource } from '../api/types.ts';
import { LogBuffer, type Line } from '../lib/logBuffer.ts';
import { withParams, type Params } from '../lib/routes.ts';
import { Feed } from './feed.svelte.ts';

export class Logs extends Feed {
  lines = $state.raw<readonly Line[]>([]);
  sources = $state.raw<LogSource[]>([]);
  /** The number of Pods that have logs, which may be more than `sources` covers. */
  pods = $state(0);
  #warnings = $state.raw<string[]>([]);
  #errors = $state.raw<string[]>([]);
  /** Why logs are missing. */
  problems = $derived([...this.#warnings, ...this.#errors]);
  truncated = $state(false);
  /** Lines have been published, or it is known that there are none yet. */
  loaded = $state(false);
  ended = $state(false);
  #buffer: LogBuffer;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(params: Params, tail: number) {
    super();
    this.#buffer = new LogBuffer(tail);
    this.connect<LogMessage>({
      url: () => (this.ended ? undefined : withParams('/ui/api/logs', { ...params, tail, follow: true })),
      opened: () => {
        this.#buffer.reconnect();
        this.#errors = [];
      },
      message: (message) => this.#receive(message),
    });
    $effect(() => () => clearTimeout(this.#timer));
  }

  /** Reads the logs again, for example after a node could not be reached. */
  override retry(): void {
    this.ended = false;
    super.retry();
  }

  #receive(message: LogMessage): void {
    if ('lines' in message) {
      for (const [source, time, text] of message.lines) this.#buffer.add(source, time, text);
    } else if ('sources' in message) {
      this.#buffer.setSources(message.sources);
      [this.sources, this.pods, this.#warnings] = [message.sources, message.pods, message.warnings];
    } else if ('error' in message) {
      this.#errors = [...this.#errors, `${this.sources[message.source]?.pod}: ${message.error}`];
    } else {
      this.ended = true;
      this.#publish();
      return;
    }
    this.#timer ??= setTimeout(() => this.#publish(), this.loaded ? 500 : 200);
  }

  #publish(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.lines = this.#buffer.flush();
    this.truncated = this.#buffer.truncated;
    this.loaded = true;
  }
}
