"""Records how a real kube-apiserver decides random requests under random roles and bindings: the lines of rbac.jsonl.

    rbac.py [COUNT] [SEED] > lines.jsonl

The first line has the default roles. Each other line has a set of roles and bindings, and the cases that were tried under it:
access reviews, real requests of an impersonated user, writes of roles and bindings by such a user, and invalid writes by an admin.
All writes in cases are dry runs. rbac.rs replays the lines.

Never drawn, because they are meant to differ (docs/operations/access.md): the health paths, the groups system:masters,
system:control-plane and system:nodes, and exec, attach and port-forward with GET.
"""
import json
import sys
import time
from random import choice, randint, random, sample, seed
from urllib.parse import quote

import kube_apiserver

RBAC = 'rbac.authorization.k8s.io'
CASES_PER_LINE = 20
NAMESPACES, NAMES, ROLES = ['a', 'b'], ['a', 'x'], ['r', 'system:s']
USERS, GROUPS = ['ann', 'system:serviceaccount:a:sa', 'system:serviceaccount:b:sa'], ['dev', 'ops', 'system:authenticated']
DEFAULT_ROLES = ['cluster-admin', 'system:aggregate-to-view', 'system:aggregate-to-edit', 'system:aggregate-to-admin',
                 'system:auth-delegator', 'system:basic-user', 'system:discovery', 'system:public-info-viewer']
VERBS = ['get', 'list', 'watch', 'create', 'update', 'patch', 'delete', 'deletecollection']
ODD_VERBS = ['bind', 'escalate', 'approve', 'GET', 'post']
URLS, PATHS = ['/metrics', '/x', '/x/*', '/x*', '/x**', '/*/y', '*'], ['/metrics', '/x', '/x/', '/x/y', '/xy', '/apis', '/api/v1']
# Group, resource, kind, whether it is namespaced, and subresources with their HTTP method.
KINDS = [
    ('', 'pods', 'Pod', True, [('log', 'GET'), ('status', 'GET'), ('exec', 'POST'), ('eviction', 'POST')]),
    ('', 'secrets', 'Secret', True, []),
    ('', 'events', 'Event', True, []),
    ('', 'namespaces', 'Namespace', False, [('status', 'GET')]),
    ('', 'nodes', 'Node', False, [('status', 'PATCH')]),
    ('batch', 'jobs', 'Job', True, [('status', 'PUT'), ('status', 'PATCH')]),
    ('events.k8s.io', 'events', 'Event', True, []),
    ('coordination.k8s.io', 'leases', 'Lease', True, []),
]
POLICY_KINDS = [(RBAC, 'roles', 'Role', True, []), (RBAC, 'clusterroles', 'ClusterRole', False, [])]


def some(values, most=2):
    values = sorted(set(values))
    return sample(values, randint(1, min(most, len(values))))


def rule(kinds, namespaced):
    verbs = ['*'] if random() < .25 else some(VERBS + ODD_VERBS, 7)
    if not namespaced and random() < .15:
        return {'verbs': verbs, 'nonResourceURLs': some(URLS)}
    resources = ['*', '*', '*/status', '*/log', 'widgets']
    for _, resource, _, _, subresources in kinds:
        resources += [resource, resource + '/*'] + [f'{resource}/{name}' for name, _ in subresources]
    drawn = {'verbs': verbs, 'apiGroups': some([kind[0] for kind in kinds] + ['*'], 3), 'resources': some(resources, 5)}
    if random() < .3:
        drawn['resourceNames'] = some(NAMES + ROLES + ['*'], 3)
    return drawn


def subject(namespaced):
    kind = choice(['User', 'Group', 'Group', 'ServiceAccount'])
    if kind != 'ServiceAccount':
        return {'kind': kind, 'name': choice(USERS + ['dev'] if kind == 'User' else GROUPS + ['ann'])}
    return {'kind': kind, 'name': 'sa', **({} if namespaced and random() < .5 else {'namespace': choice(NAMESPACES)})}


def policy_object(kind, namespace, name, **fields):
    metadata = {'name': name, **({'namespace': namespace} if namespace else {})}
    return {'apiVersion': RBAC + '/v1', 'kind': kind if namespace else 'Cluster' + kind, 'metadata': metadata, **fields}


def role(kinds, namespace, name):
    return policy_object('Role', namespace, name, rules=[rule(kinds, namespace) for _ in range(randint(1, 3))])


def binding(namespace, name):
    kind = choice(['Role', 'ClusterRole']) if namespace else 'ClusterRole'
    reference = {'kind': kind, 'name': choice(DEFAULT_ROLES if kind == 'ClusterRole' and random() < .25 else ROLES)}
    subjects = [subject(namespace) for _ in range(randint(1, 3))]
    return policy_object('RoleBinding', namespace, name, roleRef=reference, subjects=subjects)


def granting(name, namespace, subjects, rules):
    """A role, and a binding of it."""
    reference = {'kind': 'Role' if namespace else 'ClusterRole', 'name': name}
    return [policy_object('Role', namespace, name, rules=rules),
            policy_object('RoleBinding', namespace, name, roleRef=reference, subjects=subjects)]


def collection(item):
    namespace = item['metadata'].get('namespace')
    return f"/apis/{RBAC}/v1/{f'namespaces/{namespace}/' if namespace else ''}{item['kind'].lower()}s"


def address(item):
    return f"{collection(item)}/{item['metadata']['name']}"


def policy(kinds):
    scopes = ['', *NAMESPACES]
    objects = [role(kinds, scope, name) for scope in scopes for name in ROLES if random() < .85]
    objects += [binding(scope, f'b{number}') for scope in scopes for number in range(randint(0, 3))]
    # The group `writers` passes the authorizer, so that its writes reach escalation prevention.
    writing = {'verbs': ['create', 'update', 'patch'], 'apiGroups': [RBAC], 'resources': ['*']}
    return objects + granting('writers', '', [{'kind': 'Group', 'name': 'writers'}], [writing])


def caller():
    return {'user': choice(USERS), 'groups': [group for group in GROUPS[:2] if random() < .6] + GROUPS[2:]}


def review(kinds, _):
    group, resource, _, _, subresources = choice(kinds + [('example.com', 'widgets', '', True, [('status', '')])])
    verb = choice(VERBS * 2 + ODD_VERBS + ['*'])
    if random() < .15:
        asked = {'nonResourceAttributes': {'verb': choice(['get', 'get', verb]), 'path': choice(PATHS)}}
    else:
        asked = {'resourceAttributes': {
            'verb': verb, 'group': group, 'resource': choice([resource] * 9 + ['*']), 'name': choice(NAMES + ['']),
            'subresource': choice([name for name, _ in subresources] + ['', '']), 'namespace': choice(NAMESPACES + [''])}}
    return {'method': 'POST', 'path': '/apis/authorization.k8s.io/v1/subjectaccessreviews', 'body': {'spec': {**caller(), **asked}}}


def valid(group, kind, namespace):
    """Kubernetes validates the object of a PUT or apply before it authorizes its creation, and Raftsman afterwards."""
    pod = {'restartPolicy': 'Never', 'containers': [{'name': 'c', 'image': 'i'}]}
    about = {'kind': 'Pod', 'namespace': namespace, 'name': 'p'}
    if group == 'events.k8s.io':
        return {'regarding': about, 'eventTime': '2026-01-01T00:00:00.000000Z', 'type': 'Normal', 'reason': 'R', 'action': 'A',
                'reportingController': 'example.com/c', 'reportingInstance': 'i'}
    return {'Pod': {'spec': pod}, 'Job': {'spec': {'template': {'spec': pod}}}, 'Event': {'involvedObject': about}}.get(kind, {})


def request(kinds, _):
    """A request for an object that does not exist, or for the namespace `a`. `rpc` is the same request in gRPC."""
    if random() < .06:
        return {'as': caller(), 'method': choice(['GET', 'GET', 'POST']), 'path': choice(PATHS[:5])}
    group, resource, kind, namespaced, subresources = choice([kind for kind in kinds if kind[0] != RBAC])
    verb, name = choice(VERBS + ['apply'] + ['subresource'] * 2 * bool(subresources)), choice(NAMES)
    if (verb, resource) == ('deletecollection', 'namespaces'):
        verb = 'delete'  # Kubernetes does not serve the former.
    namespace = choice(NAMESPACES + [''] * (verb in ('list', 'watch'))) if namespaced else ''
    root = (f'/apis/{group}/v1' if group else '/api/v1') + (f'/namespaces/{namespace}/' if namespace else '/') + resource
    body = {'apiVersion': f'{group}/v1'.lstrip('/'), 'kind': kind, 'metadata': {'name': name}, **valid(group, kind, namespace)}
    selector = choice(['', f'metadata.name={name}', f'metadata.name=={name}', f'metadata.name!={name}'])
    selecting, dry, merge = f'?fieldSelector={quote(selector)}', '?dryRun=All', 'application/merge-patch+json'
    subresource, method = choice(subresources or [('', '')])
    case = {
        'get': {'method': 'GET', 'path': f'{root}/{name}'},
        'list': {'method': 'GET', 'path': root + selecting},
        'watch': {'method': 'GET', 'path': root + selecting + '&watch=true'},
        'create': {'method': 'POST', 'path': root + dry, 'body': body},
        'update': {'method': 'PUT', 'path': f'{root}/{name}{dry}', 'body': body},
        'patch': {'method': 'PATCH', 'path': f'{root}/{name}{dry}', 'body': {}, 'content': merge},
        'apply': {'method': 'PATCH', 'path': f'{root}/{name}{dry}&fieldManager=m', 'body': body,
                  'content': 'application/apply-patch+yaml'},
        'delete': {'method': 'DELETE', 'path': f'{root}/{name}{dry}'},
        'deletecollection': {'method': 'DELETE', 'path': root + selecting + '&dryRun=All'},
        'subresource': {'method': method, 'path': f'{root}/{name}/{subresource}{dry}',
                        **({'body': {}, 'content': merge} if method == 'PATCH' else {})},
    }[verb]
    has_rpc = verb in ('get', 'list', 'watch', 'create', 'delete') or (verb == 'update' and kind not in ('Event', 'Lease'))
    if has_rpc and group != 'events.k8s.io':
        case['rpc'] = {'method': f'{kind}Service/{verb.title()}', 'namespace': namespace, 'name': name, 'selector': selector}
    return {'as': caller(), **case}


def escalation(kinds, objects):
    who, namespace = caller(), choice(['', *NAMESPACES])
    who['groups'].insert(0, 'writers')
    if random() < .3:
        stored = choice(objects)
        changes = [{'metadata': {'finalizers': ['example.com/f']}}, {'metadata': {'labels': {'a': 'b'}}}]
        if 'rules' in stored:
            changes.append({'rules': [rule(kinds, True)]})
        return {'as': who, 'method': 'PATCH', 'path': address(stored) + '?dryRun=All', 'body': choice(changes),
                'content': 'application/merge-patch+json'}
    new = binding(namespace, 'x') if random() < .5 else role(kinds, namespace, 'x')
    held = [rule for item in objects for rule in item.get('rules', []) if 'resources' in rule]
    if 'rules' in new and random() < .7:
        # Part of a rule that somebody holds.
        new['rules'] = [{field: some(values) for field, values in choice(held).items()}]
    if new['kind'] == 'ClusterRole' and random() < .3:
        new['aggregationRule'] = {'clusterRoleSelectors': [{'matchLabels': {'a': 'b'}}]}
    method, path = choice([('POST', collection(new)), ('PUT', address(new))])
    return {'as': who, 'method': method, 'path': path + '?dryRun=All', 'body': new}


def invalid(kinds, objects):
    """A new role or binding, or a new version of one, with a field or two changed."""
    namespace, is_new = choice(['', 'a']), random() < .7
    item = choice([role(kinds, namespace, 'x'), binding(namespace, 'x')]) if is_new else json.loads(json.dumps(choice(objects)))
    path = collection(item) if is_new else address(item)
    for _ in range(randint(1, 2)):
        if is_new and random() < .15:
            item['metadata']['name'] = choice(['.', '..', 'a/b', 'a%b', 'A b:c', 'x' * 300])
        elif item['kind'] == 'ClusterRole' and random() < .3:
            selectors = [{}, {'matchLabels': {'a b': 'c'}}, {'matchExpressions': [{'key': 'a', 'operator': 'In'}]}]
            item['aggregationRule'] = {'clusterRoleSelectors': sample(selectors, randint(0, 2))}
        elif 'rules' in item:
            field = choice(['verbs', 'apiGroups', 'resources', 'resourceNames', 'nonResourceURLs'])
            choice(item['rules'])[field] = choice([[], ['/x']])
        else:
            part = choice([item['roleRef'], *item['subjects']])
            field = choice(['kind', 'name', 'apiGroup'] + ['namespace'] * (part is not item['roleRef']))
            part[field] = choice(['', '', 'Role', 'User', 'ServiceAccount', RBAC, 'a/b', 'A'])
    return {'method': 'POST' if is_new else 'PUT', 'path': path + '?dryRun=All', 'body': item}


def outcome(server, case):
    """What rbac.rs compares."""
    who = case.get('as')
    headers = [('Impersonate-User', who['user'])] + [('Impersonate-Group', group) for group in who['groups']] if who else []
    code, answer, _ = server.call(case['method'], case['path'], case.get('body'), case.get('content', 'application/json'), headers)
    if 'subjectaccessreviews' in case['path']:
        return {'allowed': answer['status']['allowed'], 'reason': answer['status'].get('reason', '')}
    if code == 403:
        return {'code': code, 'message': answer['message'][:1500]}
    if RBAC not in case['path']:
        return {}
    if code == 422:
        return {'code': code, 'causes': sorted({f"{c['field']}: {c['reason']}" for c in answer['details']['causes']})}
    return {'code': code, **{field: answer[field] for field in ('roleRef', 'subjects') if answer.get(field) and not who}}


def install(server, objects, number):
    """Creates the objects, and returns once the authorizer has seen them. Returns them with the markers that prove it."""
    user = f'marker-{number}'
    rules = [{'verbs': ['get'], 'apiGroups': [''], 'resources': [resource]} for resource in ('cluster', 'namespace')]
    subjects = [{'kind': 'User', 'name': user}]
    created = objects + granting(user, '', subjects, rules[:1]) + granting(user, 'a', subjects, rules[1:])
    for item in created:
        code, answer, _ = server.call('POST', collection(item), item)
        assert code == 201, answer
    deadline = time.monotonic() + 60
    for resource in 'cluster', 'namespace':
        spec = {'user': user, 'resourceAttributes': {'verb': 'get', 'resource': resource, 'namespace': 'a'}}
        case = {'method': 'POST', 'path': '/apis/authorization.k8s.io/v1/subjectaccessreviews', 'body': {'spec': spec}}
        while not outcome(server, case)['allowed']:
            assert time.monotonic() < deadline, 'the authorizer does not see the new bindings'
            time.sleep(0.005)
    return created


def main(count=400, number=1):
    seed(int(number))
    with kube_apiserver.start() as server:
        for name in NAMESPACES:
            server.call('POST', '/api/v1/namespaces', {'metadata': {'name': name}})
        defaults = {name: server.call('GET', f'/apis/{RBAC}/v1/clusterroles/{name}')[1]['rules'] for name in DEFAULT_ROLES}
        print(json.dumps({'defaults': defaults}, separators=(',', ':')))
        for line in range(-(-int(count) // CASES_PER_LINE)):
            kinds = sample(KINDS, 2) + sample(POLICY_KINDS, randint(0, 2))
            objects = policy(kinds)
            created = install(server, objects, line)
            cases = [choice([review, request] * 4 + [escalation] * 3)(kinds, objects) for _ in range(CASES_PER_LINE)]
            cases += [invalid(kinds, objects) for _ in range(3)]
            cases = [{**case, 'outcome': outcome(server, case)} for case in cases]
            print(json.dumps({'objects': objects, 'cases': cases}, separators=(',', ':')))
            for item in created:
                assert server.call('DELETE', address(item))[0] == 200


if __name__ == '__main__':
    main(*sys.argv[1:])
