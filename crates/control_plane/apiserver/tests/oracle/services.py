"""Records how a real kube-apiserver defaults and validates Services, Endpoints and EndpointSlices.

    services.py > recorded/services.jsonl

The lines are replayed in order, because the first ones create the objects that later ones update.

Intended differences, which are not recorded: `externalIPs` is rejected, node ports are neither allocated nor checked against
a range, a dry run also rejects an address that is in use, and an invalid
object may get more or fewer errors if it has several faults.
"""
import json

import kube_apiserver

SERVICES, ENDPOINTS = '/api/v1/namespaces/default/services', '/api/v1/namespaces/default/endpoints'
SLICES = '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices'
JSON, MERGE = 'application/json', 'application/merge-patch+json'
WEB = {'ports': [{'port': 80}], 'selector': {'app': 'web'}}
ALIAS = {'type': 'ExternalName', 'externalName': 'db.example.com'}
BALANCER = {'type': 'LoadBalancer'}

STORED = {'web': {**WEB, 'clusterIP': '10.47.0.20'}, 'peers': {**WEB, 'clusterIP': 'None'}, 'alias': ALIAS,
          'balancer': {**WEB, **BALANCER, 'clusterIP': '10.47.0.21', 'loadBalancerClass': 'a'}}


def ports(*each):
    return {'ports': [{'port': 80, **port} for port in each]}


def affinity(seconds):
    return {'sessionAffinity': 'ClientIP', 'sessionAffinityConfig': {'clientIP': {'timeoutSeconds': seconds}}}


# Each is merged into WEB.
NEW_SERVICES = [
    {}, {'ports': []}, {'selector': {'a': 'b c'}}, {'type': 'Other'}, {'type': 'NodePort'}, BALANCER,
    *({'clusterIP': ip} for ip in ['None', '10.47.0.30', '10.46.0.1', '10.47.0.0', '10.47.255.255', 'x', '10.47.0.030',
                                   'fd00::1']),
    {'clusterIPs': ['10.47.0.30']}, {'clusterIP': '10.47.0.30', 'clusterIPs': ['10.47.0.31']},
    {'clusterIP': 'None', 'clusterIPs': ['None', '10.47.0.31']}, {'clusterIP': 'None', 'ports': [], 'selector': {}},
    {'clusterIP': 'None', 'type': 'NodePort'}, {'clusterIP': 'None', 'selector': {}, 'ipFamilies': ['IPv6']},
    *({'ipFamilyPolicy': policy} for policy in ['PreferDualStack', 'RequireDualStack', 'x']),
    *({'ipFamilies': families} for families in [['IPv6'], ['IPv4', 'IPv6'], ['IPv4', 'IPv4'], ['x']]),
    ALIAS, {'type': 'ExternalName'}, {**ALIAS, 'externalName': 'a_b'}, {**ALIAS, 'externalName': 'db.example.com.'},
    {**ALIAS, 'clusterIP': 'None'}, {**ALIAS, 'ipFamilies': ['IPv4']},
    *(ports(port) for port in [{'port': 0}, {'protocol': 'UDP', 'targetPort': 'dns'}, {'protocol': 'x'}, {'targetPort': 'A_'},
                               {'targetPort': 65536}, {'name': 'A'}, {'appProtocol': 'a b'}, {'nodePort': 30001}]),
    ports({}, {'port': 81}), ports({'name': 'a'}, {'name': 'b'}), ports({'name': 'a'}, {'name': 'a', 'port': 81}),
    {'sessionAffinity': 'ClientIP'}, {'sessionAffinity': 'x'}, affinity(0), affinity(86400), affinity(86401),
    {'internalTrafficPolicy': 'Local'}, {'internalTrafficPolicy': 'x'}, {'externalTrafficPolicy': 'Local'},
    {**BALANCER, 'externalTrafficPolicy': 'Local'}, {**BALANCER, 'externalTrafficPolicy': 'x'}, {'healthCheckNodePort': 30002},
    {'trafficDistribution': 'PreferSameNode'}, {'trafficDistribution': 'x'}, {'loadBalancerSourceRanges': ['10.0.0.0/8']},
    {**BALANCER, 'loadBalancerSourceRanges': ['10.0.0.1/8']}, {'allocateLoadBalancerNodePorts': True}, {'loadBalancerClass': 'a'},
]

PATCHES = [
    *(('web', patch) for patch in [{'clusterIP': '10.47.0.40'}, {'clusterIP': 'None'}, {'clusterIP': None, 'clusterIPs': None},
                                   ALIAS, {'type': 'NodePort'}, {'ipFamilyPolicy': 'PreferDualStack'}]),
    ('peers', {'clusterIP': '10.47.0.40'}), ('peers', {'selector': None}), ('peers', ALIAS),
    ('alias', {'type': 'ClusterIP', **WEB}),
    ('balancer', {'type': 'ClusterIP'}), ('balancer', {'loadBalancerClass': 'b'}),
]

ADDRESSES = ['192.0.2.1', '127.0.0.1', '169.254.0.7', '224.0.0.5', '0.0.0.0', '192.0.2.01', '::ffff:192.0.2.1', '2001:db8::1', '']
SUBSET = {'addresses': [{'ip': '192.0.2.1'}], 'ports': [{'port': 80}]}
SUBSETS = [
    *({'addresses': [{'ip': ip}]} for ip in [*ADDRESSES, '::1', 'fe80::1']), {'notReadyAddresses': [{'ip': '127.0.0.2'}]},
    {'addresses': []}, {'addresses': [{'ip': '192.0.2.1', 'hostname': 'A', 'nodeName': '_'}]}, {'ports': []},
    ports({'port': 0, 'protocol': 'x', 'name': 'A', 'appProtocol': ' '}), ports({}, {'port': 81}),
]


def endpoint(address='192.0.2.1', **fields):
    return {'endpoints': [{'addresses': [address], **fields}]}


SLICE = {'addressType': 'IPv4', **endpoint(), **ports({})}
NEW_SLICES = [
    *(endpoint(ip) for ip in ADDRESSES), {'addressType': ''}, {'addressType': 'x'}, {'endpoints': None, 'ports': None},
    *({'addressType': 'IPv6', **endpoint(ip)} for ip in ['2001:db8::1', '2001:DB8::1', '::1', '192.0.2.1']),
    *({'addressType': 'FQDN', **endpoint(name)} for name in ['db.example.com', 'db', 'a_b.c']),
    endpoint(addresses=[]), endpoint(hostname='A', nodeName='_'), endpoint(deprecatedTopology={'a': 'b'}, zone='z'),
    endpoint(hints={'forZones': [{'name': 'a'}, {'name': 'a'}], 'forNodes': [{'name': '_'}]}),
    ports({}, {'port': 81}), ports({'protocol': 'x', 'name': 'A', 'appProtocol': ' '}), {'ports': [{}]},
]


def new(path, name, fields):
    version, kind = {SERVICES: ('v1', 'Service'), ENDPOINTS: ('v1', 'Endpoints'),
                     SLICES: ('discovery.k8s.io/v1', 'EndpointSlice')}[path]
    dry_run = '?dryRun=All' if name == 'x' else ''
    return 'POST', path + dry_run, JSON, {'apiVersion': version, 'kind': kind, 'metadata': {'name': name}, **fields}


def requests():
    yield from (new(SERVICES, name, {'spec': spec}) for name, spec in STORED.items())
    yield from (new(SERVICES, 'x', {'spec': {**WEB, **spec}}) for spec in NEW_SERVICES)
    yield from (('PATCH', f'{SERVICES}/{name}?dryRun=All', MERGE, {'spec': spec}) for name, spec in PATCHES)
    yield new(SERVICES, 'taken', {'spec': STORED['web']})
    yield 'PATCH', f'{SERVICES}/alias', MERGE, {'spec': {**STORED['web'], 'type': 'ClusterIP'}}
    yield from (new(ENDPOINTS, 'x', {'subsets': [{**SUBSET, **subset}]}) for subset in SUBSETS)
    yield new(SLICES, 'db', SLICE)
    yield from (new(SLICES, 'x', {**SLICE, **fields}) for fields in NEW_SLICES)
    for patch in [{'addressType': 'FQDN'}, endpoint('192.0.2.2'), endpoint('127.0.0.1')]:
        yield 'PATCH', f'{SLICES}/db?dryRun=All', MERGE, patch


def main():
    with kube_apiserver.start('--service-cluster-ip-range=10.47.0.0/16') as server:
        for method, path, content, body in requests():
            code, answer, _ = server.call(method, path, body, content)
            answer['metadata'].pop('managedFields', None)
            spec = answer.get('spec', {})
            spec.pop('healthCheckNodePort', None)
            for port in spec.get('ports', []):
                port.pop('nodePort', None)
            line = {'method': method, 'path': path, 'content': content, 'body': body, 'code': code, 'answer': answer,
                    'warnings': []}
            print(json.dumps(line, sort_keys=True, separators=(',', ':')))


main()
