"""Records what a real kube-apiserver makes of server-side apply: the lines of applied.jsonl.

    apply.py HOST:PORT TOKEN [STEPS] [SEED] > applied.jsonl

The server is started as record.py says. Several managers write the same few objects, by apply, by patches and by PUT; each line is
one request with its answer. The objects are suspended Jobs and CronJobs, and ConfigMaps, which no controller touches. They are deleted at the end.
"""
import http.client
import json
import random
import ssl
import sys

APPLY, MERGE, JSON = 'application/apply-patch+yaml', 'application/merge-patch+json', 'application/json'
JOBS, CRON_JOBS = '/apis/batch/v1/namespaces/default/jobs', '/apis/batch/v1/namespaces/default/cronjobs'
MAPS = '/api/v1/namespaces/default/configmaps'


def container(name):
    made = {'name': name, 'image': 'busybox:' + random.choice('12')}
    if random.random() < .4:
        made['env'] = [{'name': key, 'value': random.choice('12')} for key in random.sample('ABC', random.randint(0, 2))]
    if random.random() < .3:
        made['ports'] = [{'containerPort': port} for port in random.sample([80, 81], random.randint(1, 2))]
    if random.random() < .3:
        made['command'] = random.choice([['true'], ['false', 'x']])
    if random.random() < .2:
        made['livenessProbe'] = {'exec': {'command': ['true']}, 'periodSeconds': random.choice([5, 9])}
    if random.random() < .2:
        made['resources'] = {'limits': {random.choice(['cpu', 'memory']): random.choice(['1', '1000m'])}}
    return made


def job(name):
    """What somebody may say of a Job. The Pod's template can't change, so all say the same of it, or nothing."""
    spec = {'suspend': True}
    if random.random() < .5:
        spec['parallelism'] = random.randint(1, 3)
    if random.random() < .3:
        spec['backoffLimit'] = random.randint(1, 2)
    if random.random() < .2:
        spec['ttlSecondsAfterFinished'] = 5
    if random.random() < .8:
        spec['template'] = {'spec': {'containers': [{'name': 'x', 'image': 'busybox'}], 'restartPolicy': 'Never'}}
    return {'apiVersion': 'batch/v1', 'kind': 'Job', 'metadata': metadata(name), 'spec': spec}


def cron_job(name):
    """Of a CronJob everything may change."""
    pod = {'restartPolicy': 'Never', 'containers': [container(key) for key in random.sample('xyz', random.randint(1, 2))]}
    if random.random() < .3:
        pod['nodeSelector'] = {random.choice('mn'): '1'}
    if random.random() < .3:
        pod['tolerations'] = [{'key': random.choice('tu'), 'operator': 'Exists'}]
    if random.random() < .3:
        pod['securityContext'] = {'runAsUser': random.randint(1, 2)}
    spec = {'schedule': '0 0 1 1 *', 'suspend': True, 'jobTemplate': {'spec': {'template': {'spec': pod}}}}
    if random.random() < .3:
        spec['jobTemplate']['metadata'] = {'labels': {random.choice('ab'): '1'}}
    return {'apiVersion': 'batch/v1', 'kind': 'CronJob', 'metadata': metadata(name), 'spec': spec}


def config_map(name):
    made = {'apiVersion': 'v1', 'kind': 'ConfigMap', 'metadata': metadata(name)}
    if random.random() < .9:
        made['data'] = {key: random.choice('12') for key in random.sample('abc', random.randint(0, 3))}
    if random.random() < .05:
        made['nothing'] = 1
    return made


def metadata(name):
    made = {'name': name}
    if random.random() < .5:
        made['labels'] = {key: random.choice('12') for key in random.sample('abc', random.randint(0, 2))}
    if random.random() < .2:
        made['finalizers'] = random.sample(['a.a/a', 'b.b/b'], random.randint(0, 2))
    if random.random() < .05:
        made['managedFields'] = [{}]
    return made


def step():
    """One request: method, path, type of the body, body."""
    path, make = random.choice([(JOBS, job), (CRON_JOBS, cron_job), (CRON_JOBS, cron_job), (MAPS, config_map)])
    name = random.choice(['o1', 'o2'])
    manager = random.choice(['a', 'b', 'c', 'kubectl'])
    kind = random.random()
    if kind < .05:
        return 'DELETE', f'{path}/{name}', JSON, {'propagationPolicy': 'Background'}
    if kind < .15:
        return 'POST', f'{path}?fieldManager={manager}', JSON, make(name)
    if kind < .25:
        return 'PUT', f'{path}/{name}?fieldManager={manager}', JSON, make(name)
    if kind < .45:
        changed = {key: value for key, value in make(name).items() if key not in ('apiVersion', 'kind')}
        changed['metadata'].pop('finalizers', None)
        changed.get('spec', {}).pop('template', None)
        changed.get('spec', {}).pop('jobTemplate', None)
        return 'PATCH', f'{path}/{name}?fieldManager={manager}', MERGE, changed
    force = random.choice(['', '&force=true', '&force=true'])
    dry = random.choice(['', '', '', '&dryRun=All'])
    manager = '' if random.random() < .02 else f'&fieldManager={manager}'
    return 'PATCH', f'{path}/{name}?{force}{dry}{manager}'.replace('?&', '?'), APPLY, make(name)


def main(address, token, steps=200, seed=1):
    connection = http.client.HTTPSConnection(address, context=ssl._create_unverified_context())

    def call(method, path, kind, body):
        headers = {'Authorization': 'Bearer ' + token, 'Content-Type': kind, 'Accept': 'application/json', 'User-Agent': 'recorder/1'}
        connection.request(method, path, json.dumps(body), headers)
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read())

    def clear():
        for path in JOBS, CRON_JOBS, MAPS:
            for name in 'o1', 'o2':
                call('PATCH', f'{path}/{name}', MERGE, {'metadata': {'finalizers': None}})
                call('DELETE', f'{path}/{name}', JSON, {'propagationPolicy': 'Background'})

    random.seed(int(seed))
    clear()
    for _ in range(int(steps)):
        method, path, kind, body = step()
        code, answer = call(method, path, kind, body)
        line = {'method': method, 'path': path, 'type': kind, 'body': body, 'code': code, 'answer': answer}
        print(json.dumps(line, sort_keys=True, separators=(',', ':')))
    clear()


main(*sys.argv[1:])
