"""What the recorded answers leave out, because we mean to answer otherwise. Every other difference is a fault.

Some differences are drawn too rarely to be left out here, about one in 300 writes. Take such lines out by hand:
- A bound Pod may not tolerate `unreachable` for a shorter time than before: its node counts on that.
- Empty maps and none at all are one here: `binaryData: {}` of a frozen ConfigMap, `affinity: {}`, a Pod's own `resources: {}`.
- Bytes may be a list of numbers there, as Go's JSON has it, and a new Pod may say its own qosClass.
- Of a patch with another uid and further faults we tell the uid alone.
- CronJobs may have any generateName in an update there.
- Huge pages must be whole pages there, and need CPU or memory beside them.
"""
import json
import re

# Fields of a Pod that no node honours. We take them as they are, with one Warning, or refuse them, and don't look into them.
UNHONOURED = {
    'appArmorProfile', 'claims', 'ephemeralContainers', 'hostUsers', 'os', 'procMount', 'recursiveReadOnly', 'resizePolicy',
    'resourceClaims', 'seLinuxChangePolicy', 'volumeDevices', 'windowsOptions',
}

# Volumes of clouds and storage networks are taken as they are, too. These are looked into.
VOLUMES = {'name', 'configMap', 'downwardAPI', 'emptyDir', 'hostPath', 'projected', 'secret', 'nfs', 'persistentVolumeClaim', 'ephemeral'}

# Places that are never drawn.
PLACES = {
    'apiVersion': 'it is checked against the path by other tests',
    'kind': 'as apiVersion',
    'managedFields': 'apply.py records them',
    'resourceVersion': 'the two servers count differently',
    'ephemeralContainers': 'only their subresource can set them',
    'selfLink': 'it has no meaning since Kubernetes 1.20, and we keep none',
    'priority': 'we accept a number without a class, and an unknown class',
    'priorityClassName': 'as priority',
    'preemptionPolicy': 'as priority',
    'runtimeClassName': 'we have no RuntimeClasses, and take what is written',
}

# Answers that speak of how that server is set up, or of what we don't have.
ANSWERS = {
    'disallowed by cluster policy': 'it runs without --allow-privileged',
    'PriorityClass': 'as priority',
    'RuntimeClass': 'we have none',
    'downwarAPI': 'a slip in the name of the field',
}


def meant_otherwise(body):
    """Whether an object has something of the above, or one of these."""
    spec = body.get('spec') if isinstance(body.get('spec'), dict) else {}
    for step in ('jobTemplate', 'spec', 'template', 'spec'):
        inner = spec.get(step)
        spec = inner if isinstance(inner, dict) else spec
    # A Job with restartPolicy Always is refused there. Here it may run: it ends by its deadline.
    always = body.get('kind') != 'Pod' and spec.get('restartPolicy') == 'Always'
    # A Lease may have any finalizer there, all others only those of a domain or of Kubernetes.
    lease = body.get('kind') == 'Lease' and 'finalizers' in json.dumps(body)
    # Names that a server makes are random.
    metadata = body.get('metadata') if isinstance(body.get('metadata'), dict) else {}
    named = not metadata.get('generateName') or metadata.get('name')
    # Of restart rules without a policy only that is told there, and only of init containers.
    inits = spec.get('initContainers') if isinstance(spec.get('initContainers'), list) else []
    ruled = any(isinstance(init, dict) and 'restartPolicyRules' in init and not init.get('restartPolicy') for init in inits)
    # That server takes any ServiceAccount, for it runs without the plugin that looks them up.
    own = spec.get('serviceAccountName') or spec.get('serviceAccount')
    account = body.get('kind') == 'Pod' and own not in (None, '', 'default')
    return always or lease or ruled or account or not named or not honoured(body)


def wraps(patch):
    """Whether a strategic patch has a number of more than 32 bits: there it becomes another one where the field is shorter."""
    return any(abs(int(number)) >= 2 ** 31 for number in re.findall(r'-?\d{10,}', json.dumps(patch)))


def honoured(value, within=''):
    if isinstance(value, list):
        return all(honoured(item, within) for item in value)
    if not isinstance(value, dict):
        # A name that no image can have fails on the node; its default pull policy there is an accident of the parser.
        return within != 'image' or bool(re.fullmatch('[a-z0-9]([a-z0-9./:-]*[a-z0-9])?', str(value)))
    foreign = UNHONOURED & set(value) or within == 'volumes' and set(value) - VOLUMES
    return not foreign and all(honoured(item, name) for name, item in value.items())
