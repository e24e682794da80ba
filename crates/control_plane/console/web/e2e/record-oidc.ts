// Records which ID tokens kube-apiserver accepts, for the tests of the crate oidc.
//   scripts/console.sh run record-oidc.ts DIR > crates/libraries/oidc/src/kubernetes.jsonl    DIR has etcd and kube-apiserver
import { spawn, type ChildProcess } from 'node:child_process';
import { generateKeyPairSync, type KeyObject } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { request } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { CompactSign } from 'jose';
import { eventually } from './cluster.ts';
import { listen } from './provider.ts';

const directory = mkdtempSync(join(tmpdir(), 'raftsman-oidc-'));
const [rsa, foreign] = [
  generateKeyPairSync('rsa', { modulusLength: 2048 }),
  generateKeyPairSync('ec', { namedCurve: 'P-256' }),
];
const [p256, p384] = [
  generateKeyPairSync('ec', { namedCurve: 'P-256' }),
  generateKeyPairSync('ec', { namedCurve: 'P-384' }),
];
const keys = Object.entries({ rsa, p256, p384 }).map(([kid, pair]) => ({
  ...pair.publicKey.export({ format: 'jwk' }),
  kid,
}));
const [server, issuer] = await listen(directory, (_, response) =>
  response.setHeader('content-type', 'application/json').end(document),
);
const document: string = JSON.stringify({ issuer, jwks_uri: `${issuer}/keys`, keys });
const children: ChildProcess[] = [];
process.on('exit', () => children.forEach((child) => child.kill('SIGKILL')));

function start(program: string, flags: string): void {
  children.push(
    spawn(join(process.argv[2] ?? '', program), flags.split(/\s+/), {
      cwd: directory,
      stdio: ['ignore', 'ignore', 'inherit'],
    }),
  );
}

const seconds = (offset = 0): number => Math.floor(Date.now() / 1000) + offset;

function sign(changes: object, header: object = {}, key: KeyObject | Buffer = p256.privateKey): Promise<string> {
  const claims = {
    iss: issuer,
    aud: 'app',
    sub: 'u1',
    email: 'ann@example.com',
    org: 'x',
    exp: seconds(600),
    ...changes,
  };
  return new CompactSign(Buffer.from(JSON.stringify(claims)))
    .setProtectedHeader({ alg: 'ES256', kid: 'p256', ...header })
    .sign(key, { crit: { x: true } });
}

async function whoami(port: number, token: string): Promise<{ username: string; groups: string[] } | null> {
  const url = `https://127.0.0.1:${port}/apis/authentication.k8s.io/v1/selfsubjectreviews`;
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
  const sent = request(url, { method: 'POST', headers, ca: readFileSync(join(directory, 'provider.crt')) });
  const [response] = await once(sent.end('{}'), 'response');
  const review = (await json(response)) as { status: { userInfo: { username: string; groups: string[] } } };
  if (response.statusCode === 401) return null;
  return { username: review.status.userInfo.username, groups: review.status.userInfo.groups };
}

start('etcd', '--listen-client-urls=http://127.0.0.1:23790 --advertise-client-urls=http://127.0.0.1:23790');
const settings = {
  16443: '',
  16444: `--oidc-username-claim=email --oidc-groups-claim=groups --oidc-groups-prefix=g: --oidc-required-claim=org=x
    --oidc-signing-algs=RS256,RS384,RS512,PS256,PS384,PS512,ES256,ES384`,
};
for (const [port, flags] of Object.entries(settings)) {
  start(
    'kube-apiserver',
    `--etcd-servers=http://127.0.0.1:23790 --bind-address=127.0.0.1 --advertise-address=192.0.2.1 --secure-port=${port} ${flags}
    --tls-cert-file=provider.crt --tls-private-key-file=provider.key --service-account-issuer=https://kubernetes.default.svc
    --service-account-key-file=provider.crt --service-account-signing-key-file=provider.key
    --oidc-issuer-url=${issuer} --oidc-client-id=app --oidc-ca-file=provider.crt`,
  );
  const valid = await sign({}, { alg: 'RS256', kid: 'rsa' }, rsa.privateKey);
  await eventually('kube-apiserver', () => whoami(Number(port), valid).catch(() => false));
}

const now = seconds();
const values: Record<string, unknown[]> = {
  iss: [undefined, `${issuer}/`, [issuer]],
  aud: [undefined, 'other', ['other', 'app'], [], ['app', 1]],
  exp: [undefined, now - 2, now + 600.5, `${now + 600}`, 'soon'],
  nbf: [now + 30, now + 120, now + 900, 'soon'],
  iat: [now + 900, 'soon'],
  sub: [undefined, 1],
  email: [undefined, 1],
  email_verified: [true, false, 'true', null],
  groups: ['a', ['a', 'b'], [], null, 1, ['a', 1]],
  org: [undefined, 'y', ['x']],
  azp: ['other'],
};
const payload = (await sign({})).split('.')[1];
const cases: Record<string, string> = {
  'foreign key': await sign({}, {}, foreign.privateKey),
  'embedded key': await sign(
    {},
    { kid: undefined, jwk: foreign.publicKey.export({ format: 'jwk' }) },
    foreign.privateKey,
  ),
  'unknown kid': await sign({}, { kid: 'other' }),
  'no kid': await sign({}, { kid: undefined }),
  'critical header': await sign({}, { crit: ['x'], x: 1 }),
  'altered claims': (await sign({ sub: 'u2' })).replace(/\..*\./, `.${payload}.`),
  none: `${Buffer.from('{"alg":"none"}').toString('base64url')}.${payload}.`,
  HS256: await sign({}, { alg: 'HS256', kid: 'rsa' }, rsa.publicKey.export({ format: 'der', type: 'spki' })),
  ES384: await sign({}, { alg: 'ES384', kid: 'p384' }, p384.privateKey),
};
for (const alg of ['RS256', 'RS384', 'RS512', 'PS256', 'PS384', 'PS512'])
  cases[alg] = await sign({}, { alg, kid: 'rsa' }, rsa.privateKey);
for (const [claim, list] of Object.entries(values)) {
  for (const value of list) cases[`${claim} ${JSON.stringify(value)}`] = await sign({ [claim]: value });
}
console.log(JSON.stringify({ issuer, now, keys }));
for (const [name, token] of Object.entries(cases)) {
  console.log(
    JSON.stringify({ name, defaults: await whoami(16443, token), configured: await whoami(16444, token), token }),
  );
}
server.close();
rmSync(directory, { recursive: true, force: true });
process.exit();
