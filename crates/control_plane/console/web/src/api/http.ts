// Requests to the API server, with the page's half of the session.
import type { Status } from './kubernetes.ts';
import type { OidcRedirect } from './types.ts';

/** Where the session key is kept. The other half of a session is an HttpOnly cookie. */
export const KEY_ITEM = 'raftsman.sessionKey';
/** Sent on `window` when the server no longer accepts the session. Its detail is the `ApiError`. */
export const SESSION_ENDED = 'raftsman:session-ended';

const RELOADED_ITEM = 'raftsman.reloaded';
const TIMEOUT = 30_000;

type ErrorBody = Partial<Status> & { retry?: OidcRedirect };

export class ApiError extends Error {
  /** The HTTP status code, or 0 if no response arrived. */
  readonly code: number;
  readonly body: ErrorBody | undefined;

  constructor(code: number, message: string, body?: ErrorBody) {
    super(message);
    this.code = code;
    this.body = body;
  }

  /** The same request may succeed later. */
  get transient(): boolean {
    return this.code === 0 || this.code === 429 || this.code >= 500;
  }

  /** The message for a request that changes something. */
  get outcome(): string {
    const isUnknown = this.code === 0 || this.code >= 500;
    return this.message + (isUnknown ? ' It may have been carried out: check before you repeat it.' : '');
  }

  static from(error: unknown): ApiError {
    return error instanceof ApiError ? error : new ApiError(0, 'The server did not respond.');
  }
}

/** Reloads a page that another build has served. Servers differ during an upgrade, hence at most once a minute. */
function checkBuild(response: Response): void {
  const served = response.headers.get('Raftsman-Build');
  const own = document.querySelector<HTMLMetaElement>('meta[name="raftsman-build"]')?.content ?? '__';
  if (!served || served === own || own.startsWith('__') || document.querySelector('dialog[open]')) return;
  if (Date.now() - Number(sessionStorage.getItem(RELOADED_ITEM)) < 60_000) return;
  sessionStorage.setItem(RELOADED_ITEM, String(Date.now()));
  location.reload();
}

/** Returns a successful response. Throws an `ApiError` otherwise. */
export async function request(url: string, init: RequestInit = {}): Promise<Response> {
  const key = localStorage.getItem(KEY_ITEM);
  const headers = new Headers(init.headers);
  if (key) headers.set('Raftsman-Session-Key', key);
  const response = await fetch(url, { cache: 'no-store', ...init, headers });
  if ((init.method ?? 'GET') === 'GET') checkBuild(response);
  if (response.ok) return response;
  const body = (await response.json().catch(() => undefined)) as ErrorBody | undefined;
  const message = body?.message ?? `The server responded with status ${response.status}.`;
  const error = new ApiError(response.status, message, body);
  if (response.status === 401 && !url.startsWith('/ui/auth/')) {
    // Another tab has signed in since this request left.
    if (key !== localStorage.getItem(KEY_ITEM)) return request(url, init);
    window.dispatchEvent(new CustomEvent(SESSION_ENDED, { detail: error }));
  }
  throw error;
}

export async function json<T>(url: string, init: RequestInit = {}, timeout = TIMEOUT): Promise<T> {
  const signal = AbortSignal.any([AbortSignal.timeout(timeout), ...(init.signal ? [init.signal] : [])]);
  try {
    return (await (await request(url, { ...init, signal })).json()) as T;
  } catch (error) {
    throw ApiError.from(error);
  }
}

export function post<T>(url: string, body?: object, timeout = TIMEOUT): Promise<T> {
  const content = body && { headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) };
  return json(url, { method: 'POST', ...content }, timeout);
}

/** Saves a response as a file. A plain link could not send the session key. */
export async function download(url: string, fileName: string): Promise<void> {
  save(await (await request(url)).blob(), fileName);
}

export function save(content: Blob, fileName: string): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(content);
  link.download = fileName;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
