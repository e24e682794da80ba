// Single sign-on with the CLI, kubectl and Chromium, and a Pod's token in a standard JWT library. KUBECTL names kubectl.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { promisify } from 'node:util';
import { createLocalJWKSet, decodeProtectedHeader, jwtVerify } from 'jose';
import type { Browser, Page } from 'playwright-core';
import { launch, settled } from './browser.ts';
import { Cluster, eventually, job, TIMEOUT } from './cluster.ts';
import { CLIENT_ID, IdentityProvider } from './provider.ts';

const ISSUER = 'https://issuer.example.test/prod';
const cluster = new Cluster();
const provider = new IdentityProvider();
const at = (name: string) => join(cluster.directory, name);
let browser: Browser;
let page: Page;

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
  await tab.getByRole('button', { name: 'Continue' }).click();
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
  const { stdout } = await command;
  await tab.close();
  return stdout;
}

function sessionStatus(): Promise<number> {
  return page.evaluate(async () => {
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
  const config = readFileSync(at('ann/config'), 'utf8');
  const issue = async () =>
    JSON.parse((await run('ann', 'RAFTSMAN', `login --get-token ${/\/\S+\.json/.exec(config)?.[0]}`)).stdout).status
      .token;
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
  await page.getByRole('button', { name: 'Use single sign-on' }).click();
  await authenticate(page, 'ann');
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
