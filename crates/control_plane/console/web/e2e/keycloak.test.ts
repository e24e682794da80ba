// The manual's Keycloak recipe, with the CLI, kubectl and Chromium. `make test-keycloak` runs it.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import type { Browser, BrowserContext, Page } from 'playwright-core';
import { launch } from './browser.ts';
import { Cluster, eventually, job, TIMEOUT } from './cluster.ts';
import { Keycloak } from './keycloak.ts';

const TOKEN_SECONDS = 20;
const cluster = new Cluster();
const keycloak = new Keycloak();
const at = (name: string) => join(cluster.directory, name);
const profiles = new Map<string, BrowserContext>();
let browser: Browser;

function run(user: string, program: 'RAFTSMAN' | 'KUBECTL', line: string) {
  const env = { PATH: process.env.PATH, HOME: at(user), KUBECONFIG: at(`${user}/config`) };
  return promisify(execFile)(process.env[program] ?? program.toLowerCase(), line.split(' '), { env, timeout: TIMEOUT });
}

/** A user's tabs share their cookies, and so their session at Keycloak. */
async function open(user: string, url: string): Promise<Page> {
  const profile = profiles.get(user) ?? (await browser.newContext({ ignoreHTTPSErrors: true }));
  profiles.set(user, profile);
  const tab = await profile.newPage();
  await tab.goto(url);
  return tab;
}

/** Answers Keycloak's form, if the tab shows one. */
async function answer(tab: Page, user: string): Promise<void> {
  if (!(await tab.locator('#kc-login').isVisible())) return;
  for (const [field, value] of Object.entries({ '#username': user, '#password': keycloak.password })) {
    if (await tab.locator(field).isVisible()) await tab.locator(field).fill(value);
  }
  await Promise.all([tab.waitForEvent('load'), tab.locator('#kc-login').click()]);
}

/** Follows each link that the command prints. */
async function login(user: string, flag = '--no-browser'): Promise<string> {
  const line = `login ${cluster.url} --certificate-authority ${at('data/pki/ca.crt')} ${flag}`;
  const command = run(user, 'RAFTSMAN', line);
  command.catch(() => undefined);
  let stderr = '';
  let tab: Page | undefined;
  command.child.stderr?.on('data', (data) => (stderr += data));
  await eventually('the sign-in to end', async () => {
    const link = /(https:\S+\?\S+)\s/.exec(stderr)?.[1];
    if (link) {
      stderr = '';
      tab = await open(user, link);
    }
    if (tab) await answer(tab, user);
    return command.child.exitCode !== null;
  });
  return (await command).stdout;
}

async function openConsole(user: string): Promise<Page> {
  const tab = await open(user, `${cluster.url}/ui/`);
  await tab.getByRole('button', { name: 'Use single sign-on' }).click();
  await eventually('the console', async () => {
    await answer(tab, user);
    return tab.locator('main[aria-busy=false]').isVisible();
  });
  return tab;
}

function sessionStatus(tab: Page): Promise<number> {
  return tab.evaluate(async () => {
    const headers = { 'Raftsman-Session-Key': localStorage.getItem('raftsman.sessionKey') ?? '' };
    return (await fetch('/ui/api/me', { headers })).status;
  });
}

async function hasAccess(user: string, tab: Page): Promise<void> {
  await Promise.all([run(user, 'RAFTSMAN', 'job list'), run(user, 'KUBECTL', 'get jobs')]);
  assert.equal(await sessionStatus(tab), 200);
}

async function signIn(user: string, flag?: string): Promise<Page> {
  assert.match(await login(user, flag), new RegExp(`Signed in as ${user}@example.com`));
  const tab = await openConsole(user);
  await hasAccess(user, tab);
  return tab;
}

before(async () => {
  await keycloak.start(cluster.directory);
  await keycloak.admin('PUT', '', { accessTokenLifespan: TOKEN_SECONDS, oauth2DevicePollingInterval: 1 });
  await keycloak.admin('POST', '/groups', { name: 'research' });
  // Another application's scope: the discovery document lists it, but this client may not request it.
  await keycloak.admin('POST', '/client-scopes', { name: 'groups', protocol: 'openid-connect' });
  const config = { 'claim.name': 'groups', 'full.path': 'false', 'id.token.claim': 'true' };
  await keycloak.admin('POST', '/clients', {
    id: 'raftsman',
    clientId: 'raftsman',
    publicClient: true,
    redirectUris: ['http://localhost:8000', `${cluster.url}/ui/`],
    attributes: { 'oauth2.device.authorization.grant.enabled': 'true', 'pkce.code.challenge.method': 'S256' },
    protocolMappers: [
      { name: 'groups', protocol: 'openid-connect', protocolMapper: 'oidc-group-membership-mapper', config },
    ],
  });
  await cluster.start(
    `--oidc-issuer-url=${keycloak.issuer}`,
    '--oidc-client-id=raftsman',
    `--oidc-ca-file=${at('provider.crt')}`,
    '--oidc-username-claim=email',
    '--oidc-groups-claim=groups',
  );
  await cluster.addNode('n1');
  await cluster.api('POST', '/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings', {
    metadata: { name: 'research' },
    roleRef: { kind: 'ClusterRole', name: 'edit' },
    subjects: [{ kind: 'Group', name: 'research' }],
  });
  browser = await launch();
});

after(async () => {
  await browser?.close();
  keycloak.stop();
  await cluster.stop();
});

test('sign-ins refresh, a log outlasts its token, and a disabled account loses access', async (context) => {
  const path = await keycloak.addUser('regular');
  const tab = await signIn('regular');
  const ui = run('regular', 'RAFTSMAN', 'ui --no-browser --listen=127.0.0.1:0');
  ui.catch(() => undefined);
  context.after(() => ui.child.kill());
  let printed = '';
  ui.child.stdout?.on('data', (data) => (printed += data));
  const proxied = await open('regular', await eventually('a link', () => /^(http\S+)\n/m.exec(printed)?.[1]));

  await cluster.createJob('default', job('long', `echo first; sleep ${2 * TOKEN_SECONDS}; echo last`));
  await eventually('the log', () => run('regular', 'KUBECTL', 'logs job/long').catch(() => false));
  const [log, watch] = await Promise.all([
    run('regular', 'KUBECTL', 'logs -f job/long'),
    run('regular', 'KUBECTL', 'get jobs --watch'),
  ]);
  assert.deepEqual([log.stdout, watch.stderr], ['first\nlast\n', '']);
  await hasAccess('regular', tab);
  assert.equal(await sessionStatus(proxied), 200);

  await keycloak.admin('PUT', path, { enabled: false });
  await sleep((TOKEN_SECONDS + 1) * 1000);
  await assert.rejects(run('regular', 'RAFTSMAN', 'job list'), /raftsman login/);
  assert.deepEqual([await sessionStatus(tab), await sessionStatus(proxied)], [401, 401]);
});

test('a user without offline access signs in in every way', async () => {
  const roles = `${await keycloak.addUser('online')}/role-mappings/realm`;
  await keycloak.admin('DELETE', roles, await keycloak.admin('GET', roles));
  const tab = await signIn('online');
  assert.match(await login('online', '--device'), /Signed in/);
  await sleep((TOKEN_SECONDS + 1) * 1000);
  await hasAccess('online', tab);
});

test('after a revocation the user signs in again, and after a block only once it is lifted', async () => {
  await keycloak.addUser('revoked');
  let tab = await signIn('revoked');
  for (const flag of ['--no-browser', '--device']) {
    cluster.raftsman('credential', 'revoke', '--user', 'revoked@example.com');
    await assert.rejects(run('revoked', 'RAFTSMAN', 'job list'), /revoked.*raftsman login/);
    assert.equal(await sessionStatus(tab), 401);
    await tab.close();
    tab = await signIn('revoked', flag);
  }
  await cluster.createJob('default', job('shell', 'sleep 600'));
  await eventually('the Pod', () => run('revoked', 'KUBECTL', 'exec job/shell -- true').catch(() => false));
  const streams = ['exec job/shell -- sleep 600', 'logs -f job/shell'].map((line) => run('revoked', 'KUBECTL', line));
  await sleep((TOKEN_SECONDS + 10) * 1000);
  assert.ok(streams.every(({ child }) => child.exitCode === null));
  cluster.raftsman('user', 'block', 'revoked@example.com');
  await Promise.all(streams.map((stream) => assert.rejects(stream, { code: 1 })));
  cluster.raftsman('job', 'cancel', 'shell');
  assert.equal(await sessionStatus(tab), 401);
  await tab.close();
  await assert.rejects(login('revoked'), /blocked/);
  cluster.raftsman('user', 'unblock', 'revoked@example.com');
  await hasAccess('revoked', await open('revoked', `${cluster.url}/ui/`));
});

test('signing in again does not revive a revoked sign-in of the same browser session', async () => {
  const roles = `${await keycloak.addUser('robbed')}/role-mappings/realm`;
  // Without offline access, all sign-ins share the browser's session.
  await keycloak.admin('DELETE', roles, await keycloak.admin('GET', roles));
  for (const again of [login, openConsole]) {
    await login('robbed');
    cpSync(at('robbed'), at('thief'), { recursive: true });
    writeFileSync(at('thief/config'), readFileSync(at('robbed/config'), 'utf8').replace(at('robbed'), at('thief')));
    await run('thief', 'RAFTSMAN', 'job list');
    cluster.raftsman('credential', 'revoke', '--user', 'robbed@example.com');
    await again('robbed');
    await sleep(TOKEN_SECONDS * 1000);
    await assert.rejects(run('thief', 'RAFTSMAN', 'job list'), /invalid_grant/);
  }
});

test('signing out leaves no offline session at Keycloak', async () => {
  const path = await keycloak.addUser('leaving');
  const sessions = async () => (await keycloak.admin<object[]>('GET', `${path}/offline-sessions/raftsman`)).length;
  await login('leaving');
  assert.equal(await sessions(), 1);
  await run('leaving', 'RAFTSMAN', 'logout');
  assert.equal(await sessions(), 0);
  const tab = await openConsole('leaving');
  assert.equal(await sessions(), 1);
  await tab.getByRole('button', { name: 'Sign out' }).click();
  await eventually('the offline session to end', async () => (await sessions()) === 0);
});

test('a user in 320 groups has access', async () => {
  const groups = Array.from({ length: 320 }, (_, index) => `department-${index}`.padEnd(40, 'x'));
  await keycloak.admin('POST', '/partialImport', { groups: groups.map((name) => ({ name, path: `/${name}` })) });
  await keycloak.addUser('manager', { groups: [...groups, 'research'] });
  await signIn('manager');
});

test('an unverified address is refused with a remedy that works', async () => {
  const path = await keycloak.addUser('unverified', { emailVerified: false });
  await assert.rejects(login('unverified'), /verify/);
  await keycloak.admin('PUT', path, { emailVerified: true });
  await signIn('unverified');
});
