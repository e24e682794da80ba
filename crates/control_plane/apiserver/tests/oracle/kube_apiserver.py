"""A real kube-apiserver on an empty etcd, on loopback. `scripts/peers.sh etcd kube-apiserver` builds both.

    with kube_apiserver.start() as server:
        code, answer, warnings = server.call('GET', '/api/v1/namespaces')

There is no controller manager, so namespaces get no ServiceAccount and ClusterRoles are not aggregated.
"""
import contextlib
import http.client
import json
import os
import secrets
import socket
import ssl
import subprocess
import tempfile
import time
from pathlib import Path

START_SECONDS = 180


class Server:
    """A client that is in system:masters."""

    def __init__(self, port, token, directory):
        self.port, self.token, self.directory, self.connection = port, token, directory, None

    def call(self, method, path, body=None, content='application/json', headers=()):
        """Returns the code, the JSON body and the warnings. `headers` are pairs. A watch is closed as soon as it has begun."""
        if self.connection is None:
            context = ssl.create_default_context(cafile=self.directory / 'apiserver.crt')
            self.connection = http.client.HTTPSConnection('127.0.0.1', self.port, context=context, timeout=60)
        data = b'' if body is None else json.dumps(body).encode()
        self.connection.putrequest(method, path)
        for name, value in [('Authorization', 'Bearer ' + self.token), ('Content-Type', content),
                            ('Accept', 'application/json, */*'), ('Content-Length', str(len(data))), *headers]:
            self.connection.putheader(name, value)
        self.connection.endheaders(data)
        response = self.connection.getresponse()
        warnings = response.headers.get_all('Warning') or []
        if response.status == 200 and 'watch=' in path:
            self.connection.close()
            return 200, {}, warnings
        text = response.read()
        is_json = response.headers.get_content_type() == 'application/json'
        return response.status, json.loads(text) if is_json else {}, warnings


def peer(name):
    """The variable KUBE_APISERVER or ETCD overrides the path."""
    cache = Path(os.environ.get('RAFTSMAN_CACHE', Path.home() / '.cache/raftsman'))
    peers = Path(os.environ.get('RAFTSMAN_PEERS', cache / 'peers'))
    path = Path(os.environ.get(name.upper().replace('-', '_'), peers / name))
    if not path.is_file():
        raise SystemExit(f'{path} is missing; run scripts/peers.sh {name}')
    return path


def free_ports(count):
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(('127.0.0.1', 0))).getsockname()[1] for _ in range(count)]


@contextlib.contextmanager
def running(command, log):
    with log.open('w') as output:
        process = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


@contextlib.contextmanager
def start(*flags):
    """Yields a Server once it is ready. `flags` are added to kube-apiserver's."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        client_port, peer_port, port = free_ports(3)
        store, token, key = f'http://127.0.0.1:{client_port}', secrets.token_hex(16), directory / 'sa.key'
        (directory / 'tokens.csv').write_text(f'{token},admin,admin,system:masters\n')
        subprocess.run(['openssl', 'ecparam', '-name', 'prime256v1', '-genkey', '-noout', '-out', key], check=True)
        stack.enter_context(running([
            peer('etcd'), f'--data-dir={directory}/etcd', '--unsafe-no-fsync', f'--listen-client-urls={store}',
            f'--advertise-client-urls={store}', f'--listen-peer-urls=http://127.0.0.1:{peer_port}',
        ], directory / 'etcd.log'))
        log = directory / 'kube-apiserver.log'
        process = stack.enter_context(running([
            peer('kube-apiserver'), f'--etcd-servers={store}', f'--cert-dir={directory}', f'--secure-port={port}',
            '--bind-address=127.0.0.1', '--advertise-address=127.0.0.1', '--endpoint-reconciler-type=none',
            f'--token-auth-file={directory}/tokens.csv', '--authorization-mode=RBAC', '--allow-privileged',
            '--disable-admission-plugins=ServiceAccount', '--service-cluster-ip-range=10.0.0.0/24',
            f'--service-account-key-file={key}', f'--service-account-signing-key-file={key}',
            '--service-account-issuer=https://kubernetes.default.svc', *flags,
        ], log))
        deadline = time.monotonic() + START_SECONDS
        while process.poll() is None and time.monotonic() < deadline:
            server = Server(port, token, directory)
            with contextlib.suppress(OSError):
                if server.call('GET', '/readyz')[0] == 200:
                    break
            time.sleep(0.5)
        else:
            raise SystemExit('kube-apiserver did not become ready:\n' + log.read_text()[-3000:])
        yield server
