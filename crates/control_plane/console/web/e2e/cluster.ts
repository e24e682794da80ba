// A real cluster of one server and its agents, in a temporary directory. RAFTSMAN names the executable.
import { execFileSync, spawn, type ChildProcess } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import { Agent, request } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

/** Generous, because tests share a busy machine. RAFTSMAN_CONSOLE_TIMEOUT shortens it, in seconds. */
export const TIMEOUT = Number(process.env.RAFTSMAN_CONSOLE_TIMEOUT ?? 180) * 1000;

/** Polls until `check` returns a value. */
export async function eventually<T>(what: string, check: () => Promise<T | undefined | false> | T | undefined | false) {
  for (const deadline = Date.now() + TIMEOUT; Date.now() < deadline; await sleep(200)) {
    const value = await check();
    if (value) return value;
  }
  throw new Error(`timed out waiting for ${what}`);
}

export interface Stored {
  metadata: { name: string; uid: string };
  status?: { conditions?: { type: string; status: string }[] };
}

const NODE_FLAGS = [
  '--image-root=*=/',
  '--pod-network=false',
  '--loopback-dns=false',
  '--eviction-hard=memory.available<10Mi',
];

export class Cluster {
  readonly directory = mkdtempSync(join(tmpdir(), 'raftsman-console-'));
  readonly #executable = process.env.RAFTSMAN ?? 'raftsman';
  readonly #data = join(this.directory, 'data');
  readonly #env = {
    ...process.env,
    RAFTSMAN_KUBECONFIG: join(this.#data, 'admin.kubeconfig'),
    XDG_CACHE_HOME: this.directory,
  };
  readonly #children = new Map<string, ChildProcess>();
  /** A loopback address of its own, so that the server can use the standard ports. */
  readonly #host = `127.255.${randomInt(1, 255)}.${randomInt(1, 255)}`;
  readonly #api = `https://${this.#host}:6443`;
  adminToken = '';
  #agent?: Agent;

  constructor() {
    process.on('exit', () => this.#children.forEach((child) => child.kill('SIGKILL')));
  }

  /** Starts a process, and returns the first match of `ready` in its stdout. */
  async #start(name: string, args: string[], ready: RegExp): Promise<string> {
    const log = join(this.directory, `${name}.log`);
    const stderr = openSync(log, 'a');
    const env = name === 'ui' ? this.#env : process.env;
    const child = spawn(this.#executable, args, { env, stdio: ['ignore', 'pipe', stderr] });
    closeSync(stderr);
    this.#children.set(name, child);
    let stdout = '';
    child.on('error', (error) => (stdout += error.message));
    child.stdout?.on('data', (data) => (stdout += data));
    return eventually(`${name} to start`, () => {
      if (child.exitCode !== null) throw new Error(`${name} has exited: ${stdout}${readFileSync(log, 'utf8')}`);
      return ready.exec(stdout)?.[1];
    });
  }

  /** Starts the server, or starts it again on the same data. */
  async start(...flags: string[]): Promise<void> {
    const listen = Object.entries({ api: 6443, client: 2379, peer: 2380 }).map(
      ([name, port]) => `--listen-${name}=${this.#host}:${port}`,
    );
    const own = [`--data-dir=${this.#data}`, '--name=server', `--advertise-address=${this.#host}`, ...listen];
    await this.#start('server', ['server', '--init', '--pod-network=false', ...own, ...flags], /^(ready)/m);
    this.adminToken ||= this.addUser('alice', '--admin');
    this.#agent = new Agent({ ca: readFileSync(join(this.#data, 'pki/ca.crt')), keepAlive: true, maxSockets: 16 });
  }

  async addNode(name: string, ...flags: string[]): Promise<void> {
    const token = this.raftsman('join-token', 'create').trim();
    const own = [`--data-dir=${join(this.directory, name)}`, `--node-name=${name}`];
    await this.#start(
      name,
      ['agent', `--join=${this.#api}`, `--token=${token}`, ...own, ...NODE_FLAGS, ...flags],
      /^(ready)/m,
    );
  }

  /** Runs `raftsman ui`, and returns its sign-in link. */
  ui(): Promise<string> {
    return this.#start('ui', ['ui', '--no-browser', '--listen=127.0.0.1:0'], /^(http\S+)\n/m);
  }

  /** Ends `server`, `ui` or the agent of a node. */
  async kill(name: string, signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    const child = this.#children.get(name);
    if (child?.exitCode === null && child.kill(signal)) await once(child, 'exit');
    this.#children.delete(name);
  }

  /** Runs the CLI as the admin. */
  raftsman(...args: string[]): string {
    return execFileSync(this.#executable, args, { env: this.#env, encoding: 'utf8', stdio: 'pipe' });
  }

  /** Returns the new user's token. */
  addUser(name: string, ...flags: string[]): string {
    const kubeconfig = this.raftsman('user', 'add', name, ...flags, '--out', '-');
    const token = /token"?: "?([^"\s]+)/.exec(kubeconfig)?.[1];
    if (!token) throw new Error(`the kubeconfig of ${name} has no token`);
    return token;
  }

  /** Sends a REST request as the admin. */
  api<T = Stored>(method: string, path: string, body?: object): Promise<T> {
    const type = method === 'PATCH' ? 'application/merge-patch+json' : 'application/json';
    const headers = { authorization: `Bearer ${this.adminToken}`, 'content-type': type };
    return new Promise((resolve, reject) => {
      const sent = request(this.#api + path, { method, headers, agent: this.#agent }, (response) => {
        let text = '';
        response.setEncoding('utf8').on('data', (data) => (text += data));
        response.on('error', reject).on('end', () => {
          if (response.statusCode && response.statusCode < 300) resolve(JSON.parse(text));
          else reject(new Error(`${method} ${path}: ${text}`));
        });
      });
      sent.on('error', (error: NodeJS.ErrnoException) => {
        // The server has closed an idle connection just as it was reused, and has not read the request.
        if (sent.reusedSocket && error.code === 'ECONNRESET') resolve(this.api<T>(method, path, body));
        else reject(error);
      });
      sent.end(body && JSON.stringify(body));
    });
  }

  /** Opens a stream as the admin, and passes on its text until `signal` aborts it. Resolves when the server responds. */
  async watch(path: string, signal: AbortSignal, received: (text: string) => void): Promise<void> {
    const options = { headers: { authorization: `Bearer ${this.adminToken}` }, ca: this.#agent?.options.ca, signal };
    const failed = (error: Error) => {
      if (!signal.aborted) throw error;
    };
    const sent = request(this.#api + path, options, (response) =>
      response.setEncoding('utf8').on('data', received).on('error', failed),
    );
    await once(sent.on('error', failed).end(), 'response');
  }

  get url(): string {
    return this.#api;
  }

  /** The CPU time that the server has used, in seconds. */
  get serverCpu(): number {
    const fields = readFileSync(`/proc/${this.#children.get('server')?.pid}/stat`, 'utf8').split(' ');
    return (Number(fields[13]) + Number(fields[14])) / 100;
  }

  async createNamespace(name: string): Promise<void> {
    await this.api('POST', '/api/v1/namespaces', { metadata: { name } });
  }

  createJob(namespace: string, job: object): Promise<Stored> {
    return this.api('POST', jobPath(namespace), job);
  }

  async waitForJob(namespace: string, name: string, condition: 'Complete' | 'Failed'): Promise<void> {
    await eventually(`Job ${name} to be ${condition}`, async () => {
      const { status } = await this.api('GET', jobPath(namespace, name));
      return status?.conditions?.some((one) => one.type === condition && one.status === 'True');
    });
  }

  /** Stops all processes. The agents go first, so that they can stop their containers. */
  async stop(): Promise<void> {
    this.#agent?.destroy();
    await Promise.all(
      [...this.#children.keys()].filter((name) => name !== 'server').map((name) => this.kill(name, 'SIGTERM')),
    );
    await this.kill('server', 'SIGTERM');
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 5 });
  }
}

export function jobPath(namespace: string, name = ''): string {
  return `/apis/batch/v1/namespaces/${namespace}/jobs${name && `/${name}`}`;
}

export interface JobOptions {
  spec?: object;
  pod?: object;
  container?: object;
  metadata?: object;
}

/** The spec of a Job that runs a shell script once. The script finds the name of its Pod in $POD. */
export function jobSpec(script: string, { spec, pod, container }: JobOptions = {}) {
  const env = [{ name: 'POD', valueFrom: { fieldRef: { fieldPath: 'metadata.name' } } }];
  const main = { name: 'main', image: 'debian:12', command: ['sh', '-c', script], env, ...container };
  const template = { spec: { restartPolicy: 'Never', terminationGracePeriodSeconds: 1, containers: [main], ...pod } };
  return { backoffLimit: 0, template, ...spec };
}

export function job(name: string, script: string, options: JobOptions = {}) {
  return {
    apiVersion: 'batch/v1',
    kind: 'Job',
    metadata: { name, ...options.metadata },
    spec: jobSpec(script, options),
  };
}
