"""Objects drawn at random: valid ones of each kind, and changes of them by the server's own OpenAPI schema."""
import copy
import random

from left_out import PLACES

TEXTS = ['', 'a', 'abc', 'web-1', 'Foo', 'a b', '-x', 'x-', 'a.b', 'A_B', 'a/b', 'example.com/x', 'example.com/', '/x', 'x' * 64,
         'x' * 254, '0', '100m', '1Gi', '1.5', '-1', 'true', 'Never', 'OnFailure', 'TCP', 'tcp', 'default', 'é', '{"a":1}',
         '2024-01-02T03:04:05Z', '2024-01-02T03:04:05.123456Z', 'not-a-time', 'Exists', 'Equal', 'In', 'NotIn', 'NoSchedule',
         'NoExecute', 'kubernetes.io/hostname', 'Allow', 'Forbid', 'Europe/Berlin', '10.0.0.1', '::1', '$(A)', '../x', '/abs',
         'metadata.name', 'spec.nodeName', 'limits.cpu', 'Indexed', 'FailJob', 'Ignore', 'Count', 'Failed', 'True', '0-3', '3,1',
         'cpu', 'memory', 'RuntimeDefault', 'Localhost', 'IfNotPresent', 'orphan', 'kubernetes', 'File', 'Default', 'HTTP',
         'ephemeral-storage', 'hugepages-2Mi', 'nvidia.com/gpu']
NUMBERS = [0, 1, 2, 3, 5, -1, 80, 255, 256, 443, 65535, 65536, 100000, 100001, 2147483647, 2147483648, 9223372036854775807, 1.5]
INDEXES = ['0', '0-1', '1,2', '0,2-4', '1-0', '3,1', '0-99999', '5', 'a', '0,0', '', '-1', '0-', ' 1', '00', '1-1', '+1']
# What fields of these names mostly hold: without it, few objects would get past their first check.
LIKELY = {
    'action': ['FailJob', 'FailIndex', 'Ignore', 'Count'],
    'completedIndexes': INDEXES,
    'completionMode': ['Indexed', 'NonIndexed'],
    'effect': ['NoSchedule', 'NoExecute', 'PreferNoSchedule'],
    'failedIndexes': INDEXES,
    'managedBy': ['kubernetes.io/job-controller', 'acme.io/x', 'acme.io/x y', 'acme'],
    'operator': ['In', 'NotIn', 'Exists', 'Equal', 'DoesNotExist', 'Gt'],
    'podReplacementPolicy': ['Failed', 'TerminatingOrFailed'],
    'restartPolicy': ['Never', 'OnFailure'],
    'schedule': ['0 8 * * 1-5', '@hourly', '@every 90s', '*/70 * * * *', 'CRON_TZ=UTC 0 0 * * *', '0 0 31 2 *', '0 0 * * 7',
                 'TZ=Europe/Berlin 1 * * * *', '? ? ? ? ?', '1 2 3', '0 0 0 0 0', '0 0 * jan-mar mon', '5/10 * * * *', '@reboot',
                 '* * * * * *', '10-5 * * * *', '1,,2 * * * *', '0 0 * JAN SUN', '60 * * * *', '*/0 * * * *'],
    'succeededIndexes': INDEXES,
    'timeZone': ['Europe/Berlin', 'UTC', 'local', 'europe/berlin', 'Etc/GMT+5', '../UTC', 'EST5EDT', 'Nowhere/Land'],
}
CONDITIONS = ['Complete', 'Failed', 'FailureTarget', 'SuccessCriteriaMet', 'Suspended', 'DisruptionTarget']


def drawn(server, schema, name='', depth=0):
    """A value of the schema for a field of this name, now and then one of another type."""
    schema = server.schema(schema)
    if random.random() < .05:
        return random.choice([None, 'str', 5, 1.5, True, [], {}, [1], {'a': 'b'}, -3])
    if name in LIKELY and random.random() < .7:
        return random.choice(LIKELY[name])
    if 'oneOf' in schema or schema.get('format') == 'int-or-string':
        return random.choice([random.choice(NUMBERS), random.choice(TEXTS)])
    if 'enum' in schema and random.random() < .7:
        return random.choice(schema['enum'])
    kind = schema.get('type')
    if kind == 'string' and schema.get('format') == 'byte':
        return random.choice(['aGVsbG8=', '!!', 'YQ', '', 'YQ=='])
    if kind == 'string' and schema.get('format') == 'date-time':
        return random.choice(['2024-01-02T03:04:05Z', '2024-01-02T03:04:05+02:00', 'bad', None, '2024-13-02T03:04:05Z'])
    if kind in ('integer', 'number'):
        return random.choice(NUMBERS)
    if kind == 'boolean':
        return random.choice([True, False])
    if kind == 'array':
        return [drawn(server, schema['items'], name, depth + 1) for _ in range(random.choice([0, 1, 1, 2]))]
    if 'additionalProperties' in schema:
        count = random.choice([0, 1, 1, 2])
        return {random.choice(TEXTS): drawn(server, schema['additionalProperties'], '', depth + 1) for _ in range(count)}
    fields = schema.get('properties')
    if not fields:
        return {} if kind == 'object' else random.choice(TEXTS)
    wanted = [name for name in schema.get('required', []) if random.random() < .85]
    count = min(random.choice([0, 1, 1, 2, 3]) if depth < 4 else random.choice([0, 1]), len(fields))
    value = {name: drawn(server, fields[name], name, depth + 1) for name in wanted + random.sample(sorted(fields), count)}
    if name in ('conditions', 'onPodConditions') and random.random() < .8:
        value.update(type=random.choice(CONDITIONS), status=random.choice(['True', 'True', 'False', 'Unknown']))
    return value


def places(server, value, schema, within=''):
    """Where something can be changed: (container, key or None for a new one, schema, the field's name)."""
    schema, found = server.schema(schema), []
    if isinstance(value, dict):
        fields = schema.get('properties')
        if fields:
            for name, field in fields.items():
                if name not in PLACES:
                    found.append((value, name, field, name))
                    found += places(server, value[name], field, name) if name in value else []
        elif 'additionalProperties' in schema:
            found.append((value, None, schema['additionalProperties'], ''))
            for name in value:
                found.append((value, name, schema['additionalProperties'], ''))
                found += places(server, value[name], schema['additionalProperties'])
    elif isinstance(value, list) and schema.get('type') == 'array':
        found.append((value, None, schema['items'], within))
        for index, item in enumerate(value):
            found.append((value, index, schema['items'], within))
            found += places(server, item, schema['items'], within)
    return found


def change(server, value, schema):
    """Changes one place of `value`: another value, one of another type, or none."""
    container, key, field, name = random.choice(places(server, value, schema))
    if isinstance(container, list):
        if key is None:
            again = container and random.random() < .3
            container.append(copy.deepcopy(random.choice(container)) if again else drawn(server, field, name))
        elif random.random() < .2:
            del container[key]
        else:
            container[key] = drawn(server, field, name)
    elif key is None:
        container[random.choice(TEXTS)] = drawn(server, field)
    elif key in container and random.random() < .25:
        del container[key]
    else:
        container[key] = drawn(server, field, name)
    if random.random() < .04 and isinstance(container, dict):
        container[random.choice(['unknownField', 'name ', 'Name'])] = random.choice([1, 'x', {}])


def pod():
    container = {'name': 'c', 'image': 'busybox', 'command': ['sh', '-c', 'true']}
    spec = {'containers': [container], 'restartPolicy': 'Never'}
    if random.random() < .3:
        spec['initContainers'] = [{'name': 'i', 'image': 'busybox'}]
    if random.random() < .3:
        container['resources'] = {'requests': {'cpu': '100m'}, 'limits': {'memory': '1Gi'}}
    if random.random() < .3:
        container['env'] = [{'name': 'A', 'value': 'b'}, {'name': 'B', 'valueFrom': {'fieldRef': {'fieldPath': 'metadata.name'}}}]
    if random.random() < .2:
        spec['volumes'] = [{'name': 'v', 'emptyDir': {}}]
        container['volumeMounts'] = [{'name': 'v', 'mountPath': '/v'}]
    if random.random() < .2:
        spec['tolerations'] = [{'key': 'a', 'operator': 'Exists', 'effect': 'NoExecute', 'tolerationSeconds': 20}]
    if random.random() < .15:
        spec['containers'].append({'name': 'd', 'image': 'x', 'ports': [{'containerPort': 80}]})
    return spec


def job():
    spec = {'template': {'spec': pod()}}
    if random.random() < .4:
        spec.update(completions=random.choice([1, 5, 10]), parallelism=random.choice([1, 2, 5]))
    if random.random() < .4:
        spec['completionMode'] = 'Indexed'
        spec.setdefault('completions', random.choice([3, 3, 100001]))
        if random.random() < .4:
            spec['successPolicy'] = {'rules': [{'succeededIndexes': '0-1', 'succeededCount': 1}]}
        if random.random() < .4:
            spec['backoffLimitPerIndex'] = 2
            if random.random() < .5:
                spec['maxFailedIndexes'] = random.choice([1, 3])
    if random.random() < .3:
        codes = {'action': 'FailJob', 'onExitCodes': {'operator': 'In', 'values': [1, 2]}}
        spec['podFailurePolicy'] = {'rules': [codes, {'action': 'Ignore', 'onPodConditions': [{'type': 'DisruptionTarget'}]}]}
    if random.random() < .1:
        spec.update(manualSelector=True, selector={'matchLabels': {'a': 'b'}})
        spec['template']['metadata'] = {'labels': {'a': 'b'}}
    if random.random() < .1:
        spec['template']['spec']['restartPolicy'] = 'OnFailure'
    return spec
