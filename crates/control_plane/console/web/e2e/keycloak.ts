// A real Keycloak with its database in memory. KEYCLOAK names its directory.
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { randomInt, randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { eventually } from './cluster.ts';

export class Keycloak {
  readonly #host = `127.254.${randomInt(1, 255)}.${randomInt(1, 255)}`;
  readonly #plain = `http://${this.#host}:8080`;
  readonly issuer = `https://${this.#host}:8443/realms/company`;
  readonly password = randomUUID();
  #process?: ChildProcess;

  /** Creates the realm `company` with Keycloak's defaults, and writes `provider.crt` into `directory`. */
  async start(directory: string): Promise<void> {
    if (!process.env.KEYCLOAK) throw new Error('KEYCLOAK is not set; run make test-keycloak');
    const [key, certificate] = [join(directory, 'provider.key'), join(directory, 'provider.crt')];
    const request = `req -x509 -newkey rsa:2048 -nodes -subj /CN=keycloak -addext subjectAltName=IP:${this.#host}`;
    const output = ['-addext', 'basicConstraints=CA:FALSE', '-keyout', key, '-out', certificate];
    execFileSync('openssl', [...request.split(' '), ...output], { stdio: 'pipe' });
    const env = {
      ...process.env,
      JAVA_OPTS_APPEND: '-XX:TieredStopAtLevel=1',
      KC_BOOTSTRAP_ADMIN_USERNAME: 'admin',
      KC_BOOTSTRAP_ADMIN_PASSWORD: this.password,
      KC_DB: 'dev-mem',
      KC_HTTP_HOST: this.#host,
      KC_HTTPS_CERTIFICATE_FILE: certificate,
      KC_HTTPS_CERTIFICATE_KEY_FILE: key,
      KC_LOG_LEVEL: 'warn,org.keycloak.events:error,org.keycloak.services:fatal',
    };
    this.#process = spawn(join(process.env.KEYCLOAK, 'bin/kc.sh'), ['start-dev'], { env, stdio: 'inherit' });
    process.on('exit', () => this.stop());
    await eventually('Keycloak to start', () => this.#token().catch(() => undefined));
    await this.#send('POST', '', { realm: 'company', enabled: true });
  }

  stop(): void {
    this.#process?.kill('SIGKILL');
  }

  /** Calls the admin API below the realm. */
  admin<T>(method: string, path: string, body?: object): Promise<T> {
    return this.#send(method, `/company${path}`, body);
  }

  /** Returns the user's path in the admin API. */
  async addUser(username: string, overrides: object = {}): Promise<string> {
    const profile = { username, firstName: username, lastName: 'Test', email: `${username}@example.com` };
    const credentials = [{ type: 'password', value: this.password }];
    const defaults = { enabled: true, emailVerified: true, groups: ['research'], credentials };
    await this.admin('POST', '/users', { ...profile, ...defaults, ...overrides });
    const [user] = await this.admin<{ id: string }[]>('GET', `/users?exact=true&username=${username}`);
    return `/users/${user?.id}`;
  }

  async #send<T>(method: string, path: string, body?: object): Promise<T> {
    const headers = { authorization: `Bearer ${await this.#token()}`, 'content-type': 'application/json' };
    const response = await fetch(`${this.#plain}/admin/realms${path}`, { method, headers, body: JSON.stringify(body) });
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${text}`);
    return JSON.parse(text || 'null');
  }

  async #token(): Promise<string | undefined> {
    const form = { grant_type: 'password', client_id: 'admin-cli', username: 'admin', password: this.password };
    const url = `${this.#plain}/realms/master/protocol/openid-connect/token`;
    const response = await fetch(url, { method: 'POST', body: new URLSearchParams(form) });
    return (await response.json()).access_token;
  }
}
