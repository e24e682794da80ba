// Single sign-on. The page keeps the state and the PKCE verifier while the user is at the provider, and never sees a token.
import { json, post } from './http.ts';
import type { NewSession, OidcOffer, OidcRedirect } from './types.ts';

const OIDC = '/ui/auth/oidc';
const PENDING_ITEM = 'raftsman.signIn';
const redirect = `${location.origin}/ui/`;

interface Pending extends Omit<OidcRedirect, 'url'> {
  /** The page to return to. */
  page: string;
}

export async function isOffered(): Promise<boolean> {
  return (await json<OidcOffer>(OIDC).catch(() => undefined))?.enabled ?? false;
}

/** Begins a sign-in, or its `next` attempt. */
export async function leaveForProvider(next?: OidcRedirect): Promise<void> {
  const { url, ...begun } = next ?? (await post<OidcRedirect>(OIDC, { redirect } satisfies NewSession));
  const pending: Pending = { ...begun, page: location.pathname + location.search };
  sessionStorage.setItem(PENDING_ITEM, JSON.stringify(pending));
  location.assign(url);
}

/** If the provider has just sent the user back: restores the URL, and returns the request for a session. */
export function returnFromProvider(): NewSession | undefined {
  const pending = JSON.parse(sessionStorage.getItem(PENDING_ITEM) ?? 'null') as Pending | null;
  const query = new URLSearchParams(location.search);
  if (!pending || query.get('state') !== pending.state) return undefined;
  sessionStorage.removeItem(PENDING_ITEM);
  history.replaceState(null, '', pending.page);
  const code = query.get('code');
  const { verifier, attempt } = pending;
  if (code) return { code, verifier, redirect, attempt };
  const text = (name: string) => query.get(name)?.slice(0, 1000) ?? '';
  return { refusal: [text('error'), text('error_description')], redirect, attempt };
}
