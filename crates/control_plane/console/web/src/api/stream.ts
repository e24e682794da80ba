// Follows a stream of JSON lines, and opens it again whenever it ends.
import { LineSplitter } from '../lib/lines.ts';
import { ApiError, request } from './http.ts';

/** The server sends a heartbeat every 5 s. */
const IDLE_TIMEOUT = 15_000;
const RETRY_DELAYS = [250, 500, 1000, 2000, 3000];

export interface Listener<T> {
  opened?(): void;
  message(message: T): void;
  failed(error: ApiError): void;
}

/** Returns the number of messages if the stream ended after some. Throws if it could not be opened or went quiet. */
async function read<T>(url: string, listener: Listener<T>, signal: AbortSignal): Promise<number> {
  const idle = new AbortController();
  let timer = setTimeout(() => idle.abort(), IDLE_TIMEOUT);
  let messages = 0;
  try {
    const response = await request(url, { signal: AbortSignal.any([signal, idle.signal]) });
    const reader = response.body?.getReader();
    const splitter = new LineSplitter();
    listener.opened?.();
    for (let chunk = await reader?.read(); chunk?.value; chunk = await reader?.read()) {
      clearTimeout(timer);
      timer = setTimeout(() => idle.abort(), IDLE_TIMEOUT);
      for (const line of splitter.push(chunk.value)) {
        if (!line || signal.aborted) continue;
        listener.message(JSON.parse(line) as T);
        messages++;
      }
    }
  } catch (error) {
    if (messages === 0 || idle.signal.aborted) throw error;
  } finally {
    clearTimeout(timer);
    idle.abort();
  }
  return messages;
}

/** Runs until `signal` aborts or the server refuses for good. An object that is not found may still appear. */
export async function follow<T>(url: string, listener: Listener<T>, signal: AbortSignal): Promise<void> {
  for (let attempt = 0; !signal.aborted; attempt++) {
    const began = Date.now();
    try {
      if ((await read(url, listener, signal)) === 0) throw ApiError.from(undefined);
      if (Date.now() - began > 5000) attempt = 0;
    } catch (thrown) {
      if (signal.aborted) return;
      const error = ApiError.from(thrown);
      listener.failed(error);
      if (!error.transient && error.code !== 404) return;
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_DELAYS[attempt] ?? RETRY_DELAYS.at(-1)));
  }
}
