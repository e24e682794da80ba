// An OpenID Connect provider on loopback, from the package oidc-provider. Any name signs in, with any password.
import { execFileSync } from 'node:child_process';
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { RequestListener } from 'node:http';
import { createServer, type Server } from 'node:https';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import Provider from 'oidc-provider';

export const CLIENT_ID = 'raftsman';
const DAY = 86_400;

/** Serves HTTPS with a new certificate, which is `provider.crt` in `directory`. Returns the server and its URL. */
export async function listen(directory: string, handler: RequestListener): Promise<[Server, string]> {
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=provider';
  const files = '-addext subjectAltName=IP:127.0.0.1 -out provider.crt -keyout provider.key';
  execFileSync('openssl', `${request} ${files}`.split(' '), { cwd: directory, stdio: 'pipe' });
  const [cert, key] = ['provider.crt', 'provider.key'].map((name) => readFileSync(join(directory, name)));
  const server = createServer({ cert, key }, handler);
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return [server, `https://127.0.0.1:${(server.address() as AddressInfo).port}`];
}

export class IdentityProvider {
  readonly disabled = new Set<string>();
  /** The users whose refresh token was revoked. */
  readonly revoked = new Set<string>();
  groups = ['research', 'system:masters'];
  /** An authorization request with this scope is refused. */
  refusedScope = '';
  url = '';
  isDown = false;
  /** The lifetime of ID tokens. */
  seconds = 3600;
  #redirects = ['http://localhost:8000'];
  #handler?: RequestListener;
  #server?: Server;

  async start(directory: string, ...redirects: string[]): Promise<void> {
    [this.#server, this.url] = await listen(directory, (request, response) =>
      this.isDown ? request.destroy() : this.#handler?.(request, response),
    );
    this.#redirects.push(...redirects);
    this.replaceKey();
  }

  /** Withdraws the signing key for a new one. Sessions and refresh tokens stay. */
  replaceKey(): void {
    const key = generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' });
    const provider = new Provider(this.url, {
      jwks: { keys: [{ ...key, kid: randomUUID() }] },
      clients: [
        {
          client_id: CLIENT_ID,
          application_type: 'native',
          token_endpoint_auth_method: 'none',
          redirect_uris: this.#redirects,
          grant_types: ['authorization_code', 'refresh_token', 'urn:ietf:params:oauth:grant-type:device_code'],
        },
      ],
      claims: { email: ['email', 'email_verified'], groups: ['groups'] },
      conformIdTokenClaims: false,
      features: { deviceFlow: { enabled: true }, revocation: { enabled: true } },
      ttl: { IdToken: () => this.seconds, AuthorizationCode: DAY, DeviceCode: DAY, Interaction: DAY },
      findAccount: (_, sub) => {
        const claims = {
          sub,
          email: `${sub}@example.com`,
          email_verified: true,
          groups: this.groups,
        };
        return this.disabled.has(sub) ? undefined : { accountId: sub, claims: () => claims };
      },
    });
    provider.on('refresh_token.destroyed', (token) => this.revoked.add(token.accountId));
    provider.use(async (context, next) => {
      const { scope, state, redirect_uri } = context.query;
      if (!String(scope).split(' ').includes(this.refusedScope)) return next();
      context.redirect(`${redirect_uri}?error=invalid_scope&state=${state}`);
    });
    // Its pages would load a font from the internet.
    provider.use(async (context, next) => {
      await next();
      if (typeof context.body === 'string') context.body = context.body.replace(/@import url\(.*?\);/g, '');
    });
    this.#handler = provider.callback();
  }

  stop(): void {
    this.#server?.close().closeAllConnections();
  }
}
