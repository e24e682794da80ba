"""Records what a real kube-apiserver answers to random writes of claims, volumes, classes and Pods that use them.

    storage.py [COUNT] [SEED] > recorded/storage.jsonl

The first lines create the objects that later lines change; all others are dry runs. mod.rs replays them in order.
"""
import copy
import json
import random
import sys

import draw
import kube_apiserver
import record
from left_out import meant_otherwise

CLAIMS, VOLUMES = record.CORE + 'persistentvolumeclaims', '/api/v1/persistentvolumes'
CLASSES, PODS = '/apis/storage.k8s.io/v1/storageclasses', record.CORE + 'pods'
SCHEMAS = {CLAIMS: 'io.k8s.api.core.v1.PersistentVolumeClaim', VOLUMES: 'io.k8s.api.core.v1.PersistentVolume',
           CLASSES: 'io.k8s.api.storage.v1.StorageClass', PODS: 'io.k8s.api.core.v1.Pod'}
CLAIM = {'accessModes': ['ReadWriteOnce'], 'resources': {'requests': {'storage': '2Gi'}}}
VOLUME = {'accessModes': ['ReadWriteOnce'], 'capacity': {'storage': '2Gi'}}
NODES = {'required': {'nodeSelectorTerms': [{'matchExpressions': [{'key': 'a', 'operator': 'In', 'values': ['b']}]}]}}
SOURCES = [{'hostPath': {'path': '/d'}}, {'nfs': {'server': 's', 'path': '/d'}}, {'local': {'path': '/d'}, 'nodeAffinity': NODES},
           {'csi': {'driver': 'example.com', 'volumeHandle': 'h'}}]
ZONES = [{'matchLabelExpressions': [{'key': 'zone', 'values': ['a']}]}]
DEFAULT = {'storageclass.kubernetes.io/is-default-class': 'true'}

# Sources that no node can mount, and credentials for CSI calls, are stored without validation.
UNVALIDATED = ['awsElasticBlockStore', 'azureDisk', 'azureFile', 'cephfs', 'cinder', 'fc', 'flexVolume', 'flocker',
               'gcePersistentDisk', 'glusterfs', 'iscsi', 'photonPersistentDisk', 'portworxVolume', 'quobyte', 'rbd', 'scaleIO',
               'storageos', 'vsphereVolume', 'controllerExpandSecretRef', 'controllerPublishSecretRef', 'nodeExpandSecretRef',
               'nodePublishSecretRef']
draw.PLACES.update(dict.fromkeys(UNVALIDATED, 'not validated'), projected='record.py covers it', downwardAPI='as projected')
draw.LIKELY.update(
    accessModes=['ReadWriteOnce', 'ReadWriteMany', 'ReadOnlyMany', 'ReadWriteOncePod'],
    apiGroup=['', 'snapshot.storage.k8s.io'],
    storageClassName=['', 'local', 'fast', 'Fast'],
)
draw.TEXTS += ['storage', '3Gi', 'PersistentVolumeClaim', 'VolumeSnapshot'] * 3


def named(path, name, **fields):
    version = 'storage.k8s.io/v1' if path == CLASSES else 'v1'
    return copy.deepcopy({'apiVersion': version, 'kind': SCHEMAS[path].rsplit('.', 1)[1], 'metadata': {'name': name}, **fields})


def is_deliberate(body):
    """Kubernetes drops some data sources silently. We keep them, so that the claim does not get an empty volume."""
    spec = body.get('spec') if isinstance(body.get('spec'), dict) else {}
    source, reference = spec.get('dataSource'), spec.get('dataSourceRef')
    known = [(None, 'PersistentVolumeClaim'), ('snapshot.storage.k8s.io', 'VolumeSnapshot')]
    is_dropped = isinstance(source, dict) and not reference and (source.get('apiGroup') or None, source.get('kind')) not in known
    is_foreign = isinstance(reference, dict) and reference.get('namespace')
    is_unvalidated = any(f'"{name}"' in json.dumps(body) for name in UNVALIDATED)
    return is_dropped or is_foreign or is_unvalidated or meant_otherwise(body)


def send(server, method, path, body, content=record.JSON):
    code, answer, warnings = server.call(method, path, body, content)
    answer.get('metadata', {}).pop('managedFields', None)
    # Only the causes of a 422 are compared, and its messages can hold a long diff.
    if code == 422:
        causes = [{'field': cause.get('field'), 'reason': cause['reason']} for cause in answer['details'].get('causes', [])]
        answer = {'reason': answer['reason'], 'details': {'causes': causes}}
    line = {'method': method, 'path': path, 'content': content, 'body': body, 'code': code, 'answer': answer, 'warnings': warnings}
    print(json.dumps(line, sort_keys=True, separators=(',', ':')))


def stand(server):
    """Creates the objects that later lines change, and returns them as (collection, object)."""
    # Raftsman creates this class itself.
    local = named(CLASSES, 'local', provisioner='raftsman.io/local', allowVolumeExpansion=True)
    server.call('POST', CLASSES, {**local, 'metadata': {'name': 'local', 'annotations': DEFAULT}})
    bound = named(CLAIMS, 'bound', spec={**CLAIM, 'volumeName': 'v', 'storageClassName': 'local'})
    standing = [(CLAIMS, named(CLAIMS, 'pending', spec={**CLAIM, 'storageClassName': 'fast'})), (CLAIMS, bound),
                (CLASSES, named(CLASSES, 'fast', provisioner='example.com/p', parameters={'a': 'b'}))]
    standing += [(VOLUMES, named(VOLUMES, f'v{index}', spec={**VOLUME, **source})) for index, source in enumerate(SOURCES)]
    for path, body in standing:
        send(server, 'POST', path, body)
    status = {'status': {'phase': 'Bound', 'capacity': {'storage': '2Gi'}}}
    send(server, 'PATCH', CLAIMS + '/bound/status', status, record.PATCHES[1])
    return standing


def new_object():
    claim = random.choice([CLAIM, CLAIM, {**CLAIM, 'dataSource': {'kind': 'PersistentVolumeClaim', 'name': 'c'}}])
    source = random.choice([{'persistentVolumeClaim': {'claimName': 'c'}}, SOURCES[1],
                            *[{'ephemeral': {'volumeClaimTemplate': {'spec': CLAIM}}}] * 3])
    path, fields = random.choice([
        (CLAIMS, {'spec': claim}),
        (VOLUMES, {'spec': {**VOLUME, **random.choice(SOURCES)}}),
        (CLASSES, {'provisioner': 'example.com/p', 'allowedTopologies': random.choice([[], ZONES])}),
        (PODS, {'spec': {'containers': [{'name': 'c', 'image': 'busybox'}], 'volumes': [{'name': 'v', **source}]}}),
    ])
    return path, named(path, 'x', **fields)


def change(schemas, path, body):
    """Changes one or two places of a Pod's volume, a spec or a class. record.py covers the metadata."""
    for _ in range(random.randint(1, 2)):
        if path == PODS:
            volume = body['spec']['volumes'][0]
            draw.change(schemas, volume, schemas.schemas['io.k8s.api.core.v1.Volume'])
        elif path == CLASSES:
            fields = schemas.schemas[SCHEMAS[path]]['properties']
            draw.change(schemas, body, {'properties': {name: fields[name] for name in fields if name != 'metadata'}})
        else:
            draw.change(schemas, body['spec'], schemas.schemas[SCHEMAS[path] + 'Spec'])


def main(count=160, seed=1):
    random.seed(int(seed))
    with kube_apiserver.start() as server:
        schemas = record.Server(f'127.0.0.1:{server.port}', server.token)
        schemas.schemas.update(server.call('GET', '/openapi/v3/apis/storage.k8s.io/v1')[1]['components']['schemas'])
        standing = stand(server)
        for size in '1Gi', '2048Mi', '3Gi':
            for name in 'pending', 'bound':
                patch = {'spec': {'resources': {'requests': {'storage': size}}}}
                send(server, 'PATCH', f'{CLAIMS}/{name}?dryRun=All', patch, record.PATCHES[1])
        left = int(count)
        while left:
            is_new = random.random() < .65
            path, before = new_object() if is_new else random.choice(standing)
            body = copy.deepcopy(before)
            change(schemas, path, body)
            if is_deliberate(body):
                continue
            if is_new:
                send(server, 'POST', path + '?dryRun=All', body)
            else:
                target = f'{path}/{before["metadata"]["name"]}?dryRun=All'
                send(server, 'PATCH', target, record.difference(before, body), record.PATCHES[1])
            left -= 1


if __name__ == '__main__':
    main(*sys.argv[1:])
