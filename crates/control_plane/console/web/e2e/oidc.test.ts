// Single sign-on with the CLI, kubectl and Chromium, and a Pod's token in a standard JWT library. KUBECTL names kubectl.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { promisify } from 'node:util';
import { createLocalJWKSet, decodeJwt, decodeProtectedHeader, jwtVerify } from 'jose';
import type { Browser, Page } from 'playwright-core';
import { launch, settled } from './browser.ts';
import { Cluster, eventually, job, TIMEOUT } from './cluster.ts';
import { CLIENT_ID, IdentityProvider } from './provider.ts';
import { Streams, type Stream } from './streams.ts';

const ISSUER = 'https://issuer.example.test/prod';
const cluster = new Cluster();
const provider = new IdentityProvider();
const at = (name: string) => join(cluster.directory, name);
let browser: Browser;
let page: Page;
let ofOtherUser: string;

// The provider's clock is behind by over half of a token's life. So every use refreshes, and no token expires by surprise.
const now = Date.now;
Date.now = () => now() - 31 * 60_000;

/** Runs a program in the home directory of `user`. */
function run(user: string, program: 'RAFTSMAN' | 'KUBECTL', line: string, overrides = '') {
  const env = { PATH: process.env.PATH, HOME: at(user), KUBECONFIG: overrides + at(`${user}/config`) };
  return promisify(execFile)(process.env[program] ?? program.toLowerCase(), line.split(' '), { env, timeout: TIMEOUT });
}

async function open(url: string): Promise<Page> {
  const opened = await browser.newPage({ ignoreHTTPSErrors: true });
  opened.setDefaultTimeout(TIMEOUT);
  await opened.goto(url);
  return opened;
}

async function authenticate(tab: Page, user: string): Promise<void> {
  await tab.locator('[name=login]').fill(user);
  await tab.locator('[name=password]').fill('any');
  await tab.getByRole('button', { name: 'Sign-in' }).click();
}

/** This provider issues a refresh token only in the second attempt, which asks for consent again. */
async function consent(tab: Page, isDone: () => Promise<boolean> | boolean): Promise<void> {
  const button = tab.getByRole('button', { name: 'Continue' });
  await eventually('the sign-in to end', async () => {
    if (await button.isVisible()) await button.click();
    return isDone();
  });
}

const signOutButton = (tab: Page) => tab.getByRole('button', { name: 'Sign out' });

async function signIn(tab: Page, user: string): Promise<Page> {
  await tab.getByRole('button', { name: 'Use single sign-on' }).click();
  await consent(tab, () => tab.locator('[name=login]').isVisible());
  await authenticate(tab, user);
  await consent(tab, () => signOutButton(tab).isVisible());
  return tab;
}

async function idToken(user: string): Promise<string> {
  const file = /\/\S+\.json/.exec(readFileSync(at(`${user}/config`), 'utf8'))?.[0];
  return JSON.parse((await run(user, 'RAFTSMAN', `login --get-token ${file}`)).stdout).status.token;
}

async function login(user: string, flag = '--port=0'): Promise<string> {
  const command = run(
    user,
    'RAFTSMAN',
    `login ${cluster.url} --certificate-authority ${at('data/pki/ca.crt')} ${flag}`,
  );
  let stderr = '';
  command.child.stderr?.on('data', (data) => (stderr += data));
  const tab = await open(await eventually('a link', () => /(https:\S+)\s/.exec(stderr)?.[1]));
  if (flag === '--device') await tab.getByRole('button', { name: 'Continue' }).click();
  await authenticate(tab, user);
  await consent(tab, () => command.child.exitCode !== null);
  const { stdout } = await command;
  await tab.close();
  return stdout;
}

function sessionStatus(tab = page): Promise<number> {
  return tab.evaluate(async () => {
    const headers = { 'Raftsman-Session-Key': localStorage.getItem('raftsman.sessionKey') ?? '' };
    return (await fetch('/ui/api/me', { headers })).status;
  });
}

async function allClientsWork(): Promise<void> {
  // At once, because a refresh token that is used twice ends the sign-in.
  await Promise.all([run('ann', 'RAFTSMAN', 'job list'), run('ann', 'KUBECTL', 'get jobs')]);
  assert.equal(await sessionStatus(), 200);
}

before(async () => {
  await provider.start(cluster.directory, `${cluster.url}/ui/`);
  const flags = [
    `--oidc-issuer-url=${provider.url}`,
    `--oidc-client-id=${CLIENT_ID}`,
    `--oidc-ca-file=${at('provider.crt')}`,
    '--oidc-username-claim=email',
    '--oidc-groups-claim=groups',
    `--service-account-issuer=${ISSUER}`,
  ];
  provider.isDown = true;
  await cluster.start(...flags);
  browser = await launch();
});

after(async () => {
  await browser?.close();
  provider.stop();
  await cluster.stop();
});

test('a server starts without its provider, and accepts other credentials', async () => {
  await cluster.api('POST', '/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings', {
    metadata: { name: 'research' },
    roleRef: { kind: 'ClusterRole', name: 'edit' },
    subjects: [{ kind: 'Group', name: 'research' }],
  });
  assert.match(cluster.raftsman('user', 'list'), /alice/);
  provider.isDown = false;
});

test('the CLI signs in with a browser, for itself and kubectl', async () => {
  assert.match(await login('ann'), /Signed in as ann@example.com, in the groups research, system:authenticated\./);
  await run('ann', 'KUBECTL', 'create configmap mine');
  await assert.rejects(run('ann', 'RAFTSMAN', 'job list -n kube-system'), /forbidden/);
});

test('a call whose token has expired is repeated with the next one', async () => {
  const issue = () => idToken('ann');
  provider.seconds = 60;
  writeFileSync(at('expired'), await issue());
  provider.seconds = 3600;
  const valid = await issue();
  const users = [{ name: new URL(cluster.url).hostname, user: { tokenFile: at('expired') } }];
  writeFileSync(at('first'), JSON.stringify({ users }));
  const rejections = () => readFileSync(at('data/audit/audit.log'), 'utf8').split('ID token has expired').length;
  // The first call of a command waits for only a few seconds, which a busy machine can miss.
  const expired = readFileSync(at('expired'));
  await eventually('the command to succeed', async () => {
    writeFileSync(at('expired'), expired);
    const before = rejections();
    const command = run('ann', 'RAFTSMAN', 'job list', `${at('first')}:`).catch(() => false);
    await eventually('a rejection', () => rejections() > before);
    writeFileSync(at('expired'), valid);
    return command;
  });
});

test('the console signs in, and returns to its page', async () => {
  page = await open(`${cluster.url}/ui/crons?ns=default`);
  await signIn(page, 'ann');
  await settled(page);
  assert.equal(page.url(), `${cluster.url}/ui/crons?ns=default`);
  await allClientsWork();
});

test('an outage of the provider ends no sign-in', async () => {
  provider.isDown = true;
  await allClientsWork();
  provider.isDown = false;
  await allClientsWork();
});

test('nor does its new key', async () => {
  provider.replaceKey();
  await run('ann', 'RAFTSMAN', 'job list');
  await eventually('the session to have a token of the new key', async () => (await sessionStatus()) === 200);
  await allClientsWork();
});

test('a disabled user loses access at the next refresh', async () => {
  ofOtherUser = await idToken('ann');
  provider.disabled.add('ann');
  await assert.rejects(run('ann', 'RAFTSMAN', 'job list'), /invalid_grant.*raftsman login/);
  await assert.rejects(run('ann', 'KUBECTL', 'get jobs'), /invalid_grant/);
  await eventually('the session to end', async () => (await sessionStatus()) === 401);
});

test('a sign-in by device code is listed, revoked and signed out', async () => {
  assert.match(await login('bob', '--device'), /Signed in as bob@example.com/);
  assert.match(cluster.raftsman('credential', 'list'), /OIDC=bob@example.com/);
  cluster.raftsman('credential', 'revoke', 'OIDC=bob@example.com');
  // Refreshed tokens are now newer than the revocation.
  Date.now = () => now() + 5000;
  await assert.rejects(run('bob', 'RAFTSMAN', 'job list'), /was revoked/);
  assert.equal((await run('bob', 'RAFTSMAN', 'logout')).stderr, '');
  await assert.rejects(run('bob', 'KUBECTL', 'get jobs'), /not signed in/);
});

test("the published documents verify a Pod's token before, during and after a key rotation", async () => {
  const verify = (token: string) => {
    const fetched = (url: string) => JSON.parse(readFileSync(url.replace(ISSUER, at('public')), 'utf8'));
    const found = fetched(`${ISSUER}/.well-known/openid-configuration`);
    return jwtVerify(token, createLocalJWKSet(fetched(found.jwks_uri)), {
      issuer: found.issuer,
      algorithms: found.id_token_signing_alg_values_supported,
      audience: 'vault',
      subject: 'system:serviceaccount:default:default',
    });
  };
  const publish = () => cluster.raftsman('key', 'publish', at('public'));
  const current = () => existsSync(at('token')) && readFileSync(at('token'), 'utf8');
  const script = `cd ${cluster.directory}; until [ -e end ]; do cat mount/token >new; mv new token; sleep 1; done`;
  const volumes = [
    { name: 't', projected: { sources: [{ serviceAccountToken: { audience: 'vault', path: 'token' } }] } },
  ];
  const container = { volumeMounts: [{ name: 't', mountPath: at('mount') }] };
  await cluster.addNode('node');
  await cluster.createJob('default', job('keyless', script, { pod: { volumes }, container }));
  const first = await eventually('a token', current);
  publish();
  assert.equal((await verify(first)).payload.iss, ISSUER);

  assert.throws(() => cluster.raftsman('key', 'rotate', 'service-account'), /--prepare/);
  cluster.raftsman('key', 'rotate', 'service-account', '--prepare');
  publish();
  cluster.raftsman('key', 'rotate', 'service-account');
  const second = await eventually('the agent to replace the token', () => current() !== first && current());
  assert.notEqual(decodeProtectedHeader(second).kid, decodeProtectedHeader(first).kid);
  await Promise.all([first, second].map(verify));

  writeFileSync(at('end'), '');
  await cluster.waitForJob('default', 'keyless', 'Complete');
  cluster.raftsman('key', 'retire');
  publish();
  await verify(second);
  await assert.rejects(verify(first), /no applicable key/);
});

test('the console drops a refused scope, authenticates again after a revocation, and revokes when it signs out', async () => {
  Date.now = now;
  const tab = await open(`${cluster.url}/ui/`);
  provider.refusedScope = 'openid';
  await tab.getByRole('button', { name: 'Use single sign-on' }).click();
  await tab.getByText(/invalid_scope.*--oidc-/).waitFor();
  provider.refusedScope = 'groups';
  await signIn(tab, 'dan');
  await tab
    .getByRole('status')
    .getByText(/groups/)
    .waitFor();
  provider.refusedScope = '';

  cluster.raftsman('credential', 'revoke', '--user', 'dan@example.com');
  const revoked = now();
  await eventually('the next second', () => now() > revoked + 1000);
  await tab.reload();
  await signIn(tab, 'dan');
  provider.revoked.clear();
  await signOutButton(tab).click();
  await tab.getByText('You have signed out.', { exact: true }).waitFor();
  assert.ok(provider.revoked.has('dan'));
});

test('with short and large tokens, watches end cleanly, and logs and sessions last until a revocation', async (context) => {
  await cluster.createJob('default', job('long', `echo first; until [ -e ${at('stop')} ]; do sleep 1; done`));
  context.after(() => {
    writeFileSync(at('stop'), '');
    return cluster.waitForJob('default', 'long', 'Complete');
  });
  Date.now = () => now() - 31 * 60_000;
  provider.refusedScope = '';
  provider.groups = ['research', ...Array.from({ length: 400 }, (_, index) => String(index).padEnd(90, 'x'))];
  await login('eve');
  await eventually('the log', () => run('eve', 'KUBECTL', 'logs job/long').catch(() => false));
  const pod = (await run('eve', 'KUBECTL', 'get pods -l job-name=long -o jsonpath={..metadata.name}')).stdout;
  provider.seconds = 31 * 60 + 9;
  const direct = await signIn(await open(`${cluster.url}/ui/`), 'eve');
  const ui = run('eve', 'RAFTSMAN', 'ui --no-browser --listen=127.0.0.1:0');
  ui.catch(() => undefined);
  context.after(() => ui.child.kill());
  let printed = '';
  ui.child.stdout?.on('data', (data) => (printed += data));
  const proxied = await open(await eventually('a link', () => /^(http\S+)\n/m.exec(printed)?.[1]));
  await signOutButton(proxied).waitFor();
  const session = {
    'raftsman-session-key': await proxied.evaluate(() => localStorage.getItem('raftsman.sessionKey') ?? ''),
    cookie: (await proxied.context().cookies()).map(({ name, value }) => `${name}=${value}`).join('; '),
  };
  const waiting = run('eve', 'RAFTSMAN', 'job wait long').catch((error) => error);

  const ca = readFileSync(at('data/pki/ca.crt'));
  const url = `${cluster.url}/ui/auth/session`;
  const pods = '/api/v1/namespaces/default/pods';
  const field = (tag: number, text: string) => [tag * 8 + 2, text.length, ...Buffer.from(text)];
  const openAll = async () => {
    const token = await idToken('eve');
    const headers = { authorization: `Bearer ${token}` };
    const pasted = await (await direct.request.post(url, { headers })).json();
    const client = new Streams(cluster.url, ca, headers);
    const rest = (path: string) => [client.http1(path), client.http2(path), client.websocket(path)];
    // The logs come first, so they have been checked by the time that the watches end.
    const logs = await Promise.all([
      ...rest(`${pods}/${pod}/log?follow=true`),
      client.http2('/raftsman.v1.OutputService/Read', [...field(1, 'default'), ...field(2, pod), 4 * 8, 1]),
      new Streams(cluster.url, ca, session).http1('/ui/api/logs?ns=default&name=long&follow=true'),
    ]);
    const watches = await Promise.all([
      ...rest(`${pods}?watch=true`),
      client.http2('/raftsman.v1.PodService/Watch', field(1, 'default')),
    ]);
    return { token, pasted, logs, watches };
  };
  // On a busy machine, a token can expire before all are open.
  const { token, pasted, logs, watches } = await eventually('the streams', () =>
    openAll().catch((error) => void console.error(error)),
  );
  const ends = async (streams: Stream[]) => {
    await eventually('the streams to end', () => streams.every(({ end }) => end !== undefined));
    return streams.map(({ end }) => end);
  };
  assert.deepEqual(await ends(watches), ['complete', 'complete', 1000, 0]);
  provider.seconds = 3600;
  assert.equal(Date.parse(pasted.expires) / 1000, decodeJwt(token).exp);
  assert.match((await run('eve', 'RAFTSMAN', `ui --url ${cluster.url}`)).stderr, /end with your ID token/);
  for (const tab of [direct, proxied]) await eventually('a new token', async () => (await sessionStatus(tab)) === 200);
  assert.deepEqual(logs, [{}, {}, {}, {}, {}]);

  const renew = async (token: string) =>
    (await direct.request.put(url, { headers: { ...session, 'raftsman-renewal': `Bearer ${token}` } })).status();
  const offers = [token, ofOtherUser, cluster.adminToken, await idToken('eve')];
  assert.deepEqual(await Promise.all(offers.map(renew)), [401, 401, 401, 200]);

  cluster.raftsman('credential', 'revoke', '--user', 'eve@example.com');
  assert.deepEqual(await ends(logs), ['aborted', 'aborted', 1011, 16, 'aborted']);
  assert.deepEqual([await sessionStatus(direct), await sessionStatus(proxied)], [401, 401]);
  assert.match((await waiting).stderr, /was revoked/);
});
