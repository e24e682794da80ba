// Single sign-on. The page keeps the state and the PKCE verifier while the user is at the provider, and never sees a token.
import { json, post } from './http.ts';
import type { NewSession, OidcOffer, OidcRedirect } from './types.ts';

const OIDC = '/ui/auth/oidc';
const PENDING_ITEM = 'raftsman.signIn';
const redirect = `${location.origin}/ui/`;

interface Pending {
  state: string;
  verifier: string;
  /** The page to return to. */
  page: string;
}

export async function isOffered(): Promise<boolean> {
  return (await json<OidcOffer>(OIDC).catch(() => undefined))?.enabled ?? false;
}

export async function leaveForProvider(): Promise<void> {
  const { url, state, verifier } = await post<OidcRedirect>(OIDC, { redirect } satisfies NewSession);
  const pending: Pending = { state, verifier, page: location.pathname + location.search };
  sessionStorage.setItem(PENDING_ITEM, JSON.stringify(pending));
  location.assign(url);
}

/** If the provider has just sent the user back: restores the URL, and returns the request for a session, or the refusal. */
export function returnFromProvider(): { grant?: NewSession; refusal?: string } | undefined {
  const pending = JSON.parse(sessionStorage.getItem(PENDING_ITEM) ?? 'null') as Pending | null;
  const query = new URLSearchParams(location.search);
  if (!pending || query.get('state') !== pending.state) return undefined;
  sessionStorage.removeItem(PENDING_ITEM);
  history.replaceState(null, '', pending.page);
  const code = query.get('code');
  if (code) return { grant: { code, verifier: pending.verifier, redirect } };
  return { refusal: `The identity provider refused: ${query.get('error_description') ?? query.get('error')}` };
}
