"""Records what a real kube-apiserver answers to writes drawn at random: the lines of recorded/*.jsonl.

    record.py HOST:PORT TOKEN [COUNT] [SEED] > lines.jsonl

The server is kube-apiserver 1.36.3 (module k8s.io/kubernetes of tests/peers/go.mod, package cmd/kube-apiserver) with an etcd that
is empty, --token-auth-file with a system:masters token, and --disable-admission-plugins=ServiceAccount. First the objects of
standing.json are made there. All else is a dry run: new objects, and new versions, patches and statuses of those that stand.
Each is a valid one with one to three places changed (draw.py). left_out.py says what is never drawn, and why.

An object's uid stands as <uid> in the lines, for each server gives its own.
"""
import copy
import http.client
import json
import random
import ssl
import sys
from pathlib import Path

import draw
from left_out import ANSWERS, meant_otherwise, wraps

BATCH, CORE = '/apis/batch/v1/namespaces/default/', '/api/v1/namespaces/default/'
SCHEMAS = {'jobs': 'io.k8s.api.batch.v1.Job', 'cronjobs': 'io.k8s.api.batch.v1.CronJob', 'pods': 'io.k8s.api.core.v1.Pod',
           'configmaps': 'io.k8s.api.core.v1.ConfigMap', 'secrets': 'io.k8s.api.core.v1.Secret',
           'serviceaccounts': 'io.k8s.api.core.v1.ServiceAccount', 'namespaces': 'io.k8s.api.core.v1.Namespace',
           'leases': 'io.k8s.api.coordination.v1.Lease'}
JSON, STEPS = 'application/json', 'application/json-patch+json'
PATCHES = [STEPS, 'application/merge-patch+json', 'application/strategic-merge-patch+json']


class Server:
    def __init__(self, address, token):
        self.address, self.token, self.schemas = address, token, {}
        self.connection = http.client.HTTPSConnection(address, context=ssl._create_unverified_context())
        for group in 'api/v1', 'apis/batch/v1', 'apis/coordination.k8s.io/v1':
            self.schemas.update(self.call('GET', '/openapi/v3/' + group)[1]['components']['schemas'])

    def call(self, method, path, body=None, content=JSON):
        """Code, answer and warnings; the code is 0 where the server fails, by hanging up or in words of its own."""
        headers = {'Authorization': 'Bearer ' + self.token, 'Content-Type': content, 'Accept': 'application/json'}
        try:
            text = None if body is None else json.dumps(body, sort_keys=True)
            self.connection.request(method, path, text, headers)
            answer = self.connection.getresponse()
        except http.client.RemoteDisconnected:
            self.connection.close()
            return 0, {}, []
        status, body, warnings = answer.status, json.loads(answer.read()), answer.headers.get_all('Warning') or []
        return (0, {}, []) if status == 500 and 'reason' not in body else (status, body, warnings)

    def schema(self, schema):
        while True:
            if '$ref' in schema:
                schema = self.schemas[schema['$ref'].rsplit('/', 1)[1]]
            elif 'allOf' in schema:
                own = {key: value for key, value in schema.items() if key not in ('allOf', 'default', 'description')}
                schema = {**self.schema(schema['allOf'][0]), **own}
            else:
                return schema


def stand(server):
    """Makes the objects of standing.json, and returns them as (path, object)."""
    standing = []
    for entry in json.loads(Path(__file__).with_name('standing.json').read_text()):
        path = entry['path'] + '/' + entry['object']['metadata']['name']
        server.call('POST', entry['path'], entry['object'])
        if 'status' in entry['object']:
            code, answer, _ = server.call('PUT', path + '/status', entry['object'])
            assert code == 200, answer
        _, made, _ = server.call('GET', path)
        for field in 'managedFields', 'resourceVersion', 'creationTimestamp', 'generation':
            made['metadata'].pop(field, None)
        standing.append((path, made))
    return standing


def new_object(server):
    """Method, path, content type and body that make a new object, and that object."""
    cron = {'schedule': '*/5 * * * *', 'jobTemplate': {'spec': draw.job()}}
    path, version, rest = random.choices([
        (BATCH + 'jobs', 'batch/v1', {'spec': draw.job()}),
        (BATCH + 'cronjobs', 'batch/v1', {'spec': cron}),
        (CORE + 'pods', 'v1', {'spec': draw.pod()}),
        (CORE + 'configmaps', 'v1', {'data': {'a': 'b'}}),
        (CORE + 'secrets', 'v1', {'data': {'a': 'YQ=='}}),
        (CORE + 'serviceaccounts', 'v1', {}),
        ('/api/v1/namespaces', 'v1', {}),
        ('/apis/coordination.k8s.io/v1/namespaces/default/leases', 'coordination.k8s.io/v1',
         {'spec': {'holderIdentity': 'a', 'leaseDurationSeconds': 5}}),
    ], [12, 4, 6, 1, 1, 1, 1, 1])[0]
    schema = SCHEMAS[path.rsplit('/', 1)[1]]
    body = {'apiVersion': version, 'kind': schema.rsplit('.', 1)[1], 'metadata': {'name': 'x'}, **rest}
    changed(server, body, schema)
    return 'POST', path, JSON, body, body


def new_version(server, standing):
    """The same of an object that stands: a new version, a patch or a new status."""
    path, before = random.choice(standing)
    schema, part = SCHEMAS[path.split('/')[-2]], ''
    body = copy.deepcopy(before)
    if '/jobs/' in path and random.random() < .5:
        part = '/status'
        changed(server, body.setdefault('status', {}), schema + 'Status')
    else:
        before = {name: value for name, value in before.items() if name != 'status'}
        body.pop('status', None)
        changed(server, body, schema)
    if random.random() < .6:
        return 'PUT', path + part, JSON, body, body
    content = random.choice(PATCHES)
    patch = steps(before, body, '') if content == STEPS else difference(before, body)
    return 'PATCH', path + part, content, patch, body


def changed(server, body, schema):
    for _ in range(random.randint(1, 3)):
        draw.change(server, body, server.schemas[schema])


def difference(before, after):
    """The merge patch that makes `after` of `before`."""
    patch = {name: None for name in before if name not in after}
    for name, value in after.items():
        if name not in before or before[name] != value:
            both = isinstance(value, dict) and isinstance(before.get(name), dict)
            patch[name] = difference(before[name], value) if both else value
    return patch


def steps(before, after, path):
    """The JSON patch that makes `after` of `before`."""
    found = [{'op': 'remove', 'path': pointer(path, name)} for name in before if name not in after]
    for name, value in after.items():
        if isinstance(value, dict) and isinstance(before.get(name), dict):
            found += steps(before[name], value, pointer(path, name))
        elif name not in before or before[name] != value:
            found.append({'op': 'replace' if name in before else 'add', 'path': pointer(path, name), 'value': value})
    return found


def pointer(path, name):
    return path + '/' + name.replace('~', '~0').replace('/', '~1')


def main(address, token, count=300, seed=1):
    server = Server(address, token)
    standing = stand(server)
    random.seed(int(seed))
    left = int(count)
    while left:
        method, path, content, body, whole = new_object(server) if random.random() < .6 else new_version(server, standing)
        if meant_otherwise(whole) or ('strategic' in content and wraps(body)):
            continue
        asked = path + '?dryRun=All&fieldValidation=' + random.choice(['Strict', 'Strict', 'Warn', 'Ignore'])
        code, answer, warnings = server.call(method, asked, body, content)
        if any(text in json.dumps(answer) for text in ANSWERS):
            continue
        # Who wrote what is long; apply.py records it.
        answer.get('metadata', {}).pop('managedFields', None)
        line = {'method': method, 'path': asked, 'content': content, 'body': body, 'code': code, 'answer': answer,
                'warnings': warnings}
        text = json.dumps(line, sort_keys=True, separators=(',', ':'))
        uid = next((made['metadata']['uid'] for stands, made in standing if path.startswith(stands)), None)
        print(text.replace(uid, '<uid>') if uid else text)
        left -= 1


if __name__ == '__main__':
    main(*sys.argv[1:])
