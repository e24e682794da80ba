"""Records how kube-apiserver's Pod Security admission answers random requests, for pod_security.rs.

    pod_security.py [PODS] [SEED] > pod_security.jsonl

It creates namespaces with random labels, and sends PODS random Pods to them as dry runs. For every ten Pods it also sends a
Job, CronJob or PodTemplate, a change of a namespace's labels, and an update of a Pod that is older than its namespace's labels.
Objects that fail validation are not recorded. `is_deliberate` leaves out the differences of docs/operations/pod-security.md.
"""

import json
import random
import sys
import time

import kube_apiserver

LABEL = "pod-security.kubernetes.io/"
APP_ARMOR = "container.apparmor.security.beta.kubernetes.io/"
LEVELS = ["privileged", "baseline", "baseline", "restricted", "restricted"]
# Each version in which a check changed, and the one before it.
VERSIONS = ["latest", *(f"v1.{minor}" for minor in (0, 7, 8, 18, 19, 21, 22, 23, *range(26, 37), 99))]
CAPABILITIES = ["NET_BIND_SERVICE", "CHOWN", "MKNOD", "SYS_CHROOT", "KILL", "NET_RAW", "SYS_ADMIN", "ALL", "chown", "CAP_KILL"]
SYSCTLS = [
    *(f"net.ipv4.{name}" for name in ("ip_local_port_range", "ip_local_reserved_ports", "ip_unprivileged_port_start")),
    *(f"net.ipv4.tcp_{name}" for name in ("syncookies", "fin_timeout", "rmem", "wmem", "notsent_lowat")),
    *(f"net.ipv4.tcp_keepalive_{name}" for name in ("time", "intvl", "probes")),
    *("net.ipv4.ping_group_range", "kernel.shm_rmid_forced", "kernel/shm_rmid_forced", "kernel.msgmax"),
]
SAFE_VOLUMES = {
    "configMap": {"name": "c"},
    "csi": {"driver": "d.example.com"},
    "downwardAPI": {},
    "emptyDir": {},
    "ephemeral": {
        "volumeClaimTemplate": {"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}
    },
    "image": {"reference": "i"},
    "persistentVolumeClaim": {"claimName": "c"},
    "projected": {"sources": []},
    "secret": {"secretName": "s"},
}
OTHER_VOLUMES = {
    "awsElasticBlockStore": {"volumeID": "v"},
    "azureDisk": {"diskName": "d", "diskURI": "https://a.example/d.vhd"},
    "azureFile": {"secretName": "s", "shareName": "s"},
    "cephfs": {"monitors": ["m"]},
    "cinder": {"volumeID": "v"},
    "fc": {"wwids": ["w"]},
    "flexVolume": {"driver": "d"},
    "flocker": {"datasetName": "d"},
    "gcePersistentDisk": {"pdName": "p"},
    "gitRepo": {"repository": "r"},
    "glusterfs": {"endpoints": "e", "path": "p"},
    "iscsi": {"targetPortal": "t", "iqn": "iqn.2001-04.com.example:d", "lun": 0},
    "nfs": {"server": "s", "path": "/"},
    "photonPersistentDisk": {"pdID": "p"},
    "portworxVolume": {"volumeID": "v"},
    "quobyte": {"registry": "r:1", "volume": "v"},
    "rbd": {"monitors": ["m"], "image": "i"},
    "scaleIO": {"gateway": "g", "system": "s", "volumeName": "v", "secretRef": {"name": "s"}},
    "storageos": {"volumeName": "v"},
    "vsphereVolume": {"volumePath": "v"},
}
ANNOTATION_VALUES = ["runtime/default", "localhost/p", "unconfined"]
NAMESPACES = "/api/v1/namespaces"


def chance(probability):
    return random.random() < probability


def some(items, most=3):
    return random.sample(items, random.randint(1, most))


def vary(fields, rate, choices):
    """Replaces each field with probability `rate`. None removes it."""
    for name, values in choices.items():
        if chance(rate):
            fields[name] = random.choice(values)
    return {name: value for name, value in fields.items() if value is not None}


def shared_choices():
    """The fields that the security contexts of both a Pod and a container have."""
    profiles = [None, {"type": "RuntimeDefault"}, {"type": "Unconfined"}, {"type": "Localhost", "localhostProfile": "p"}]
    types = ["container_t", "container_init_t", "container_kvm_t", "container_engine_t", "spc_t", "other_t"]
    return {
        "runAsNonRoot": [None, True, False],
        "runAsUser": [0, 1000],
        "seccompProfile": profiles,
        "appArmorProfile": profiles,
        "seLinuxOptions": [vary({}, 0.4, {"type": types, "user": ["u"], "role": ["r"], "level": ["s0"]})],
    }


def handler():
    action = vary({"port": 80}, 0.6, {"host": ["127.0.0.1", "b.example", "a.example"]})
    return {random.choice(["httpGet", "tcpSocket"]): action}


def container(name, rate, hardened, is_init):
    capabilities = vary({"drop": ["ALL"]}, 0.6, {"add": [some(CAPABILITIES)], "drop": [None, ["all"], ["KILL", "ALL"]]})
    own = {"privileged": [True, False], "allowPrivilegeEscalation": [None, True, False], "procMount": ["Default"]}
    context = vary(dict(hardened), rate, {**shared_choices(), **own, "capabilities": [None, capabilities, capabilities]})
    if context.get("privileged"):
        context.pop("allowPrivilegeEscalation", None)
    ports = [{"containerPort": port, "hostPort": random.choice([0, port])} for port in some([80, 443, 9000, 10250], 2)]
    choices = {"ports": [ports]}
    if not is_init:
        choices |= {f"{kind}Probe": [handler()] for kind in ("liveness", "readiness", "startup")}
        choices["lifecycle"] = [{hook: handler() for hook in some(["postStart", "preStop"], 2)}]
    return vary({"name": name, "image": "i", "securityContext": context or None}, rate, choices)


def volume(name):
    sources = random.choice([SAFE_VOLUMES, SAFE_VOLUMES, OTHER_VOLUMES, {"hostPath": {"path": "/"}}])
    kind = random.choice(sorted(sources))
    return {"name": name, kind: sources[kind]}


def annotations(names, rate):
    keys = ["seccomp.security.alpha.kubernetes.io/pod"]
    keys += [f"container.seccomp.security.alpha.kubernetes.io/{name}" for name in (*names, "absent")]
    found = vary({}, rate, dict.fromkeys(keys, [*ANNOTATION_VALUES, "docker/default"]))
    return vary(found, rate, {APP_ARMOR + name: ANNOTATION_VALUES for name in names})


def template():
    """A Pod that starts as plain or as restricted, with few or many fields changed."""
    rate = random.choice([0.01, 0.03, 0.08, 0.25])
    of_pod, of_container = {}, {}
    if chance(0.65):
        of_container = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
        random.choice([of_pod, of_container])["runAsNonRoot"] = True
        random.choice([of_pod, of_container])["seccompProfile"] = {"type": "RuntimeDefault"}
    names = some(["c", "a", "b"])
    inits = random.randrange(len(names))
    containers = [container(name, rate, of_container, index < inits) for index, name in enumerate(names)]
    sysctls = [{"name": name, "value": "1"} for name in some(SYSCTLS)]
    spec = {
        "restartPolicy": "Never",
        "initContainers": containers[:inits] or None,
        "containers": containers[inits:],
        "securityContext": vary(of_pod, rate, {**shared_choices(), "sysctls": [sysctls]}) or None,
        "volumes": [volume(name) for name in some(["x", "w", "y"])] if chance(0.1 + rate) else None,
    }
    flags = dict.fromkeys(["hostNetwork", "hostPID", "hostIPC", "hostUsers"], [True, False])
    spec = vary(spec, rate, {**flags, "os": [{"name": "linux"}, {"name": "windows"}]})
    if chance(0.04):
        spec["hostUsers"] = False
        for one in some(containers, len(containers)):
            one.setdefault("securityContext", {})["procMount"] = "Unmasked"
    elif chance(0.02):
        spec["hostNetwork"] = True
        for one in random.choice([[spec], containers, [spec, *containers]]):
            one.setdefault("securityContext", {})["windowsOptions"] = {"hostProcess": True}
    return {"metadata": {"annotations": annotations(names, rate / 2)}, "spec": spec}


def is_deliberate(labels, spec):
    """Whether Kubernetes may exempt the Pod from a check of `restricted` because of a field that agents ignore, or
    allows an `nfs` volume that needs the namespace's allow-list here."""
    if "baseline" in labels.values() and any("nfs" in volume for volume in spec.get("volumes") or []):
        return True
    contexts = [one.get("securityContext", {}) for one in (spec, *spec.get("initContainers", []), *spec["containers"])]
    is_non_root = contexts[0].get("runAsNonRoot") or all(context.get("runAsNonRoot") for context in contexts[1:])
    is_root = not is_non_root or any(it.get("runAsNonRoot") is False or it.get("runAsUser") == 0 for it in contexts)
    is_exempt = spec.get("os") == {"name": "windows"} or (spec.get("hostUsers") is False and is_root)
    return is_exempt and "restricted" in labels.values()


def copy_app_armor_annotations(pod):
    """Kubernetes does this to a new Pod, and then names the container in its message too."""
    for one in (*pod["spec"].get("initContainers", []), *pod["spec"]["containers"]):
        if pod["metadata"]["annotations"].get(APP_ARMOR + one["name"]) == "unconfined":
            one.setdefault("securityContext", {}).setdefault("appArmorProfile", {"type": "Unconfined"})


def random_labels():
    labels = {LABEL + "enforce": random.choice(LEVELS)}
    labels = vary(labels, 0.25, {LABEL + "warn": LEVELS, LABEL + "audit": LEVELS, LABEL + "warn-version": VERSIONS})
    return vary(labels, 0.6, {LABEL + "enforce-version": VERSIONS})


def draw(labels):
    while is_deliberate(labels, (drawn := template())["spec"]):
        pass
    return drawn


class Recorder:
    def __init__(self, server):
        self.server = server

    def send(self, method, path, body):
        """Records a request, unless its object is invalid. Returns whether it did."""
        content = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        code, answer, warnings = self.server.call(method, path, body, content)
        if code == 422 and LABEL not in answer["message"]:
            return False
        assert code in (200, 201, 422) or "violates PodSecurity" in answer["message"], answer
        line = {"method": method, "path": path, "body": body, "code": code}
        if code >= 400:
            line["message"] = answer["message"]
        if warnings := [text for text in warnings if not text.startswith(('299 - "spec.', '299 - "metadata.'))]:
            line["warnings"] = warnings
        print(json.dumps(line, separators=(",", ":")))
        return True

    def pod(self, namespace, labels, name, query=""):
        while True:
            pod = draw(labels)
            pod["metadata"]["name"] = name
            copy_app_armor_annotations(pod)
            if self.send("POST", f"{NAMESPACES}/{namespace}/pods{query}", pod):
                return pod

    def workload(self, namespace, labels):
        job = {"template": draw(labels)}
        group, plural, fields = random.choice([
            ("/apis/batch/v1", "jobs", {"spec": job}),
            ("/apis/batch/v1", "cronjobs", {"spec": {"schedule": "@daily", "jobTemplate": {"spec": job}}}),
            ("/api/v1", "podtemplates", job),
        ])  # fmt: skip
        self.send("POST", f"{group}/namespaces/{namespace}/{plural}?dryRun=All", {"metadata": {"name": "x"}, **fields})

    def relabel(self, namespace):
        wrong = {LABEL + "enforce": ["strict", ""], LABEL + "audit": ["Baseline"], LABEL + "warn-version": ["v1.07", "1.30"]}
        self.send("PATCH", f"{NAMESPACES}/{namespace}?dryRun=All", {"metadata": {"labels": vary(random_labels(), 0.1, wrong)}})

    def update(self, namespace, pod):
        field = random.choice([field for field in ("initContainers", "containers") if field in pod["spec"]])
        image = {"spec": {field: [{"name": pod["spec"][field][0]["name"], "image": "other"}]}}
        patch = random.choice([image, image, {"metadata": {"labels": {"a": "b"}}}, {"spec": {"activeDeadlineSeconds": 9}}])
        self.send("PATCH", f"{NAMESPACES}/{namespace}/pods/{pod['metadata']['name']}?dryRun=All", patch)


def record(recorder, count):
    namespaces = {f"n{index}": random_labels() for index in range(max(count // 10, 1))}
    existing = []
    for index, (name, labels) in enumerate(namespaces.items()):
        if index % 8:
            recorder.send("POST", NAMESPACES, {"metadata": {"name": name, "labels": labels}})
            continue
        recorder.send("POST", NAMESPACES, {"metadata": {"name": name}})
        existing += [(name, recorder.pod(name, {"later": "restricted"}, f"p{number}")) for number in range(6)]
        # kube-apiserver reads Pods and labels from informers.
        time.sleep(0.3)
        recorder.send("PATCH", f"{NAMESPACES}/{name}", {"metadata": {"labels": labels}})
    time.sleep(2)
    for number in range(count):
        name, labels = random.choice(list(namespaces.items()))
        recorder.pod(name, labels, "x", "?dryRun=All")
        if number % 10 == 0:
            recorder.workload(name, labels)
            recorder.relabel(random.choice(existing)[0])
            recorder.update(*random.choice(existing))


def main(count="150", seed="1"):
    random.seed(int(seed))
    with kube_apiserver.start() as server:
        record(Recorder(server), int(count))


if __name__ == "__main__":
    main(*sys.argv[1:])
