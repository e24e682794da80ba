// Signing in and out, and what the signed-in user may see.
import { ApiError, json, KEY_ITEM } from '../api/http.ts';
import { leaveForProvider, returnFromProvider } from '../api/oidc.ts';
import type { CreatedSession, Me, NewSession, OidcRedirect, Whoami } from '../api/types.ts';
import { clock } from './clock.svelte.ts';
import { overlay } from './overlay.svelte.ts';
import { router } from './router.svelte.ts';

const SESSION = '/ui/auth/session';
const ENDED = 'Your session has ended. Sign in again to return to this page.';
const EXPIRED = 'Your ID token has expired. Run `raftsman login`, and keep `raftsman ui` running.';

const causeOf = (error: ApiError) => error.body?.details?.causes?.[0]?.reason;
/** The session still exists, and `raftsman ui` can renew it. */
const isExpired = (error: ApiError) => causeOf(error) === 'TokenExpired';
const explain = (error: ApiError) => (causeOf(error) === 'UserBlocked' ? error.message : ENDED);

class Session {
  phase = $state<'starting' | 'unreachable' | 'signed-out' | 'signed-in'>('starting');
  /** Why the user is not signed in. */
  notice = $state('');
  whoami = $state.raw<Whoami>();
  me = $state.raw<Me>();
  /** A one-time code from a link or from the identity provider. */
  #grant: NewSession | undefined;
  #retry: ReturnType<typeof setTimeout> | undefined;

  /** Signs in with the code in the URL, or continues the session that exists. Keeps trying while no server responds. */
  async start(): Promise<void> {
    clearTimeout(this.#retry);
    const code = /^#code=(.+)$/.exec(location.hash)?.[1];
    if (code) {
      this.#grant = { code };
      history.replaceState(history.state, '', location.pathname + location.search);
    }
    const returned = returnFromProvider();
    if (returned) {
      this.#grant = returned;
      router.sync();
    }
    try {
      const { whoami, retry, warning } = await this.#redeem();
      if (retry) return await leaveForProvider(retry);
      await this.#enter(whoami ?? (await this.#resume()));
      if (returned && warning) overlay.toast = { text: warning, warns: true };
    } catch (thrown) {
      const error = ApiError.from(thrown);
      if (isExpired(error)) return this.#awaitToken();
      if (error.code !== 401) this.notice = error.message;
      this.#leave(error.transient ? 'unreachable' : 'signed-out');
      if (error.transient) this.#retry = setTimeout(() => void this.start(), 2000);
    }
  }

  /** Trades a token for a session. The token is not kept. */
  async signIn(token: string): Promise<void> {
    await this.#enter(await this.#create({}, { Authorization: `Bearer ${token}` }));
  }

  async signOut(): Promise<void> {
    let warning;
    try {
      ({ warning } = await json<{ warning?: string }>(SESSION, { method: 'DELETE' }));
    } catch (error) {
      if (ApiError.from(error).code !== 401) throw error;
    }
    localStorage.removeItem(KEY_ITEM);
    this.notice = `You have signed out. ${warning ?? ''}`;
    this.#leave('signed-out');
  }

  ended(error: ApiError): void {
    if (this.phase !== 'signed-in') return;
    if (isExpired(error)) return this.#awaitToken();
    this.notice = explain(error);
    this.#leave('signed-out');
  }

  #awaitToken(): void {
    this.notice ||= EXPIRED;
    this.#leave('signed-out');
    this.#retry = setTimeout(() => void this.start(), 10_000);
  }

  /** Reads the user's namespaces and the server's clock again. A failure keeps the known values. */
  async refresh(): Promise<void> {
    await this.#loadMe().catch(() => undefined);
  }

  async #loadMe(): Promise<void> {
    this.me = await json<Me>('/ui/api/me');
    clock.now = this.me.now;
  }

  async #create(body: NewSession, headers: Record<string, string> = {}): Promise<Omit<CreatedSession, 'key'>> {
    const { key, ...whoami } = await json<CreatedSession>(SESSION, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json', ...headers },
      body: JSON.stringify(body),
    });
    localStorage.setItem(KEY_ITEM, key);
    return whoami;
  }

  /** A link that is opened twice fails here, and the session that it made the first time continues. */
  async #redeem(): Promise<{ whoami?: Whoami; retry?: OidcRedirect | null; warning?: string }> {
    if (!this.#grant) return {};
    let outcome;
    try {
      const { retry, warnings, ...whoami } = await this.#create(this.#grant);
      outcome = { whoami, retry, warning: warnings.join('; ') };
    } catch (thrown) {
      const error = ApiError.from(thrown);
      if (error.transient && error.code !== 429 && !this.#grant?.refusal) throw error;
      this.notice = error.message;
      outcome = { retry: error.body?.retry, warning: error.message };
    }
    this.#grant = undefined;
    return outcome;
  }

  async #resume(): Promise<Whoami> {
    const key = localStorage.getItem(KEY_ITEM);
    try {
      return await json<Whoami>(SESSION);
    } catch (thrown) {
      const error = ApiError.from(thrown);
      if (!key || error.code !== 401 || isExpired(error)) throw error;
      if (key === localStorage.getItem(KEY_ITEM)) localStorage.removeItem(KEY_ITEM);
      if (!this.notice || this.notice === EXPIRED) this.notice = explain(error);
      return json<Whoami>(SESSION);
    }
  }

  async #enter(whoami: Whoami): Promise<void> {
    await this.#loadMe();
    this.whoami = whoami;
    this.notice = '';
    this.phase = 'signed-in';
  }

  #leave(phase: 'unreachable' | 'signed-out'): void {
    this.phase = phase;
    this.whoami = this.me = undefined;
  }
}

export const session = new Session();
