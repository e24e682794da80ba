#!/usr/bin/env python3
"""Runs on Kubernetes what `raftsman bench jobs` runs on Raftsman, so that both can be compared on one machine.

    bench_kubernetes.py BIN [PODS] [PARALLELISM] [JOBS]

BIN is a folder with etcd, kube-apiserver, kube-controller-manager, kube-scheduler (v1.34 or newer) and kwok v0.8, whose
20 nodes end each Pod at once. The control plane is tuned as far as its flags go: no limit of requests, protobuf, 20 Jobs at a
time. `go install sigs.k8s.io/kwok/cmd/kwok@v0.8.0` builds kwok. First comes one Indexed Job of PODS Pods, then JOBS Jobs of one Pod
each, created over 8 connections. Everything listens on loopback, and its data is thrown away.
"""
import glob
import http.client
import json
import os
import queue
import ssl
import socket
import subprocess
import sys
import tempfile
import threading
import time

TOKEN = 'bench'
CONNECTIONS = 8
NODES = 20
LIMIT = 1800
KWOK = 'v0.8.0'


def port():
    with socket.socket() as free:
        free.bind(('127.0.0.1', 0))
        return free.getsockname()[1]


class Plane:
    """The processes of a control plane, which end with it."""

    def __init__(self, programs, folder):
        self.programs, self.folder, self.processes = programs, folder, {}

    def begin(self):
        etcd, peer, self.port = port(), port(), port()
        key = self.file('sa.key')
        subprocess.run(['openssl', 'genrsa', '-out', key, '2048'], check=True, capture_output=True)
        subprocess.run(['openssl', 'rsa', '-in', key, '-pubout', '-out', key + '.pub'], check=True, capture_output=True)
        self.write('tokens', f'{TOKEN},admin,admin,"system:masters"\n')
        kubeconfig = self.write('kubeconfig', json.dumps({
            'apiVersion': 'v1', 'kind': 'Config', 'current-context': 'c',
            'clusters': [{'name': 'c', 'cluster': {'server': f'https://127.0.0.1:{self.port}', 'insecure-skip-tls-verify': True}}],
            'users': [{'name': 'c', 'user': {'token': TOKEN}}],
            'contexts': [{'name': 'c', 'context': {'cluster': 'c', 'user': 'c'}}]}))
        fast = {'kubeconfig': kubeconfig, 'qps': 10000, 'burst': 10000, 'contentType': 'application/vnd.kubernetes.protobuf'}
        scheduler = self.write('scheduler', json.dumps({
            'apiVersion': 'kubescheduler.config.k8s.io/v1', 'kind': 'KubeSchedulerConfiguration', 'clientConnection': fast,
            'leaderElection': {'leaderElect': False}}))
        here = 'http://127.0.0.1:'
        self.start('etcd', '--data-dir', self.file('etcd'), '--listen-client-urls', f'{here}{etcd}', '--advertise-client-urls',
                   f'{here}{etcd}', '--listen-peer-urls', f'{here}{peer}', '--initial-advertise-peer-urls', f'{here}{peer}',
                   '--initial-cluster', f'default={here}{peer}', '--quota-backend-bytes', str(8 << 30))
        self.start('kube-apiserver', '--etcd-servers', f'{here}{etcd}', '--secure-port', str(self.port), '--bind-address', '127.0.0.1',
                   '--cert-dir', self.file('certs'), '--service-account-issuer', 'https://kubernetes.default.svc',
                   '--service-account-key-file', key + '.pub', '--service-account-signing-key-file', key,
                   '--service-cluster-ip-range', '10.0.0.0/24', '--token-auth-file', self.file('tokens'),
                   '--authorization-mode', 'RBAC', '--disable-admission-plugins', 'ServiceAccount',
                   '--max-requests-inflight', '4000', '--max-mutating-requests-inflight', '2000')
        self.wait(lambda: self.call('GET', '/readyz')[0] == 200)
        self.start('kube-controller-manager', '--kubeconfig', kubeconfig, '--leader-elect=false', '--kube-api-qps', '10000',
                   '--kube-api-burst', '10000', '--kube-api-content-type', fast['contentType'], '--concurrent-job-syncs', '20',
                   '--service-account-private-key-file', key, '--secure-port', str(port()), '--bind-address', '127.0.0.1')
        self.start('kube-scheduler', '--config', scheduler, '--secure-port', str(port()), '--bind-address', '127.0.0.1')
        # What nodes and Pods go through lies beside its source.
        modules = subprocess.run(['go', 'env', 'GOMODCACHE'], check=True, capture_output=True, text=True).stdout.strip()
        stages = glob.glob(f'{modules}/sigs.k8s.io/kwok@{KWOK}/kustomize/stage/*/fast/*-*.yaml')
        configs = [part for stage in stages for part in ('--config', stage)]
        self.start('kwok', '--kubeconfig', kubeconfig, '--manage-all-nodes=true', '--server-address', f'127.0.0.1:{port()}', *configs)
        for number in range(NODES):
            self.call('POST', '/api/v1/nodes', {'metadata': {'name': f'n{number}', 'labels': {'kubernetes.io/hostname': f'n{number}'}}})
        self.wait(lambda: len([1 for node in self.call('GET', '/api/v1/nodes')[1]['items'] if is_ready(node)]) == NODES)
        self.wait(lambda: self.call('GET', '/api/v1/namespaces/default')[0] == 200)

    def file(self, name):
        return os.path.join(self.folder, name)

    def write(self, name, text):
        with open(self.file(name), 'w') as file:
            file.write(text)
        return self.file(name)

    def start(self, name, *flags):
        log = open(self.file(name + '.log'), 'w')
        self.processes[name] = subprocess.Popen([os.path.join(self.programs, name), *flags], stdout=log, stderr=log)

    def wait(self, done):
        for _ in range(600):
            for name, process in self.processes.items():
                if process.poll() is not None:
                    sys.exit(f'{name} has ended:\n' + open(self.file(name + '.log')).read()[-2000:])
            try:
                if done():
                    return
            except OSError:
                pass
            time.sleep(.2)
        sys.exit('the control plane does not get ready')

    def connection(self):
        return http.client.HTTPSConnection('127.0.0.1', self.port, context=ssl._create_unverified_context(), timeout=LIMIT)

    def call(self, method, path, body=None, connection=None):
        connection = connection or self.connection()
        headers = {'Authorization': f'Bearer {TOKEN}', 'Content-Type': 'application/json'}
        connection.request(method, path, body and json.dumps(body), headers)
        answer = connection.getresponse()
        text = answer.read()
        return answer.status, json.loads(text) if text.startswith(b'{') else text

    def watch(self, path, begun, each):
        """Calls `each` with every object that comes, and when it came, until it answers True."""
        while True:
            # The server may end a watch at any time. A new one begins with all that is there.
            connection = self.connection()
            connection.request('GET', path, headers={'Authorization': f'Bearer {TOKEN}'})
            for line in connection.getresponse():
                if each(json.loads(line)['object'], time.monotonic() - begun):
                    return

    def stop(self):
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait()

    def memory(self):
        """Resident megabytes of each process."""
        def of(process):
            with open(f'/proc/{process.pid}/status') as status:
                return next(int(line.split()[1]) / 1000 for line in status if line.startswith('VmRSS'))
        return {name: of(process) for name, process in self.processes.items()}


def is_ready(node):
    return any(c['type'] == 'Ready' and c['status'] == 'True' for c in node.get('status', {}).get('conditions', []))


def is_complete(job):
    return any(c['type'] == 'Complete' and c['status'] == 'True' for c in job['status'].get('conditions', []))


def job(name, run, pods, parallelism):
    container = {'name': 'main', 'image': 'bench', 'command': ['true']}
    template = {'metadata': {'labels': {'run': run}}, 'spec': {'restartPolicy': 'Never', 'containers': [container]}}
    return {'metadata': {'name': name, 'labels': {'run': run}},
            'spec': {'completions': pods, 'parallelism': parallelism, 'completionMode': 'Indexed' if pods > 1 else 'NonIndexed',
                     'template': template}}


def run(plane, name, jobs):
    """When each Job was Complete, and when its last Pod had succeeded; in seconds after the start."""
    begun, ends, successes, todo = time.monotonic(), {}, {}, queue.Queue()
    query = f'watch=1&labelSelector=run%3D{name}'
    jobs_path = '/apis/batch/v1/namespaces/default/jobs'

    def job_seen(job, at):
        if is_complete(job):
            ends.setdefault(job['metadata']['name'], at)
        return len(ends) == len(jobs)

    def pod_seen(pod, at):
        # A big Job's Pods are not watched: that would slow it down.
        successes.setdefault(pod['metadata']['labels']['job-name'], at)
        return len(successes) == len(jobs)

    def create():
        connection = plane.connection()
        try:
            while True:
                status, answer = plane.call('POST', jobs_path, todo.get_nowait(), connection)
                assert status == 201, answer
        except queue.Empty:
            pass

    for one in jobs:
        todo.put(one)
    if len(jobs) > 1:
        path = f'/api/v1/namespaces/default/pods?{query}&fieldSelector=status.phase%3DSucceeded'
        threading.Thread(target=plane.watch, args=(path, begun, pod_seen), daemon=True).start()
    for _ in range(min(CONNECTIONS, len(jobs))):
        threading.Thread(target=create, daemon=True).start()
    plane.watch(f'{jobs_path}?{query}', begun, job_seen)
    return ends, successes


def main():
    programs = sys.argv[1]
    pods, parallelism, jobs = [int(text) for text in sys.argv[2:]] + [10000, 2000, 2000][len(sys.argv) - 2:]
    with tempfile.TemporaryDirectory() as folder:
        plane = Plane(programs, folder)
        try:
            plane.begin()
            ends, _ = run(plane, 'big', [job('big', 'big', pods, parallelism)])
            took = max(ends.values())
            print(f'{pods} Pods of an Indexed Job (parallelism {parallelism}) in {took:.1f} s: {pods / took:.0f} Pods/s', flush=True)
            ends, successes = run(plane, 'small', [job(f'small-{n}', 'small', 1, 1) for n in range(jobs)])
            took, at = max(ends.values()), sorted(ends.values())
            print(f'{jobs} Jobs of one Pod in {took:.1f} s: {jobs / took:.1f} Jobs/s; Complete after the start: p50 {at[jobs // 2]:.1f} s')
            lags = sorted(max(end - successes[name], 0) for name, end in ends.items() if name in successes)
            print(f'Pod Succeeded to Job Complete: p50 {lags[len(lags) // 2]:.2f} s, p99 {lags[len(lags) * 99 // 100]:.2f} s')
            memory = plane.memory()
            # kwok stands for the nodes.
            own = sum(size for name, size in memory.items() if name != 'kwok')
            print(f'resident memory: {own:.0f} MB (' + ', '.join(f'{name} {size:.0f}' for name, size in memory.items()) + ')')
        finally:
            plane.stop()


main()
