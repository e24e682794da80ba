"""Has a release write data directories and a snapshot, and records what it serves from them."""

import base64
import hashlib
import json
import re
import shutil
import time
import urllib.request
from pathlib import Path

from launcher import Daemon

from .processes import PEERS, Dev, eventually, job_spec, kill, ready, run, start
from .projects import store_projects, store_webhook
from .runs import run_paths, store_runs

# Peer URLs are part of the stored data. No other test uses this loopback network.
HOSTS = {"a": "127.255.0.1", "b": "127.255.0.2", "c": "127.255.0.3"}


def extend_certificates(data: Path, work: Path) -> None:
    """Signs every certificate again for 100 years, with its subject, key and extensions."""
    keys = {name: data / f"pki/{name}.key" for name in ["ca", "store-ca"]}

    def sign(pem: str, *flags: object) -> str:
        return run("openssl", "x509", "-days", 36500, *flags, input=pem).stdout

    authorities = {name: data / f"pki/{name}.crt" for name in keys}
    renewed = {path.read_text(): sign(path.read_text(), "-key", keys[name]) for name, path in authorities.items()}
    for name, path in authorities.items():
        (work / path.name).write_text(renewed[path.read_text()])

    def extend(pem: str) -> str:
        name = "store-ca" if "store-ca" in run("openssl", "x509", "-noout", "-issuer", input=pem).stdout else "ca"
        (work / "public.pem").write_text(sign(pem, "-noout", "-pubkey"))
        issuer = ["-CA", work / f"{name}.crt", "-CAkey", keys[name], "-force_pubkey", work / "public.pem"]
        request = sign(pem, "-x509toreq", "-copy_extensions=copy", "-key", keys[name])
        return renewed.get(pem) or sign(request, "-req", "-copy_extensions=copy", *issuer)

    for path in data.glob("**/*.crt"):
        path.write_text(extend(path.read_text()))

    def embedded(found: re.Match[str]) -> str:
        return found[1] + base64.b64encode(extend(base64.b64decode(found[2]).decode()).encode()).decode()

    for path in data.glob("**/*.kubeconfig"):
        path.write_text(re.sub(r"((?:certificate-authority|client-certificate)-data: )(\S+)", embedded, path.read_text()))


def pack(directory: Path, archive: Path) -> None:
    """Leaves out the store's 64 MiB reserve of zeros and RocksDB's diagnostics, which are not data."""
    run("tar", "--sparse", "--exclude=ballast", "--exclude=LOG", "-czf", archive, "-C", directory, ".")


def evict_python_workers(data: Path) -> None:
    """The node caches a copy of the executor's worker for each Job, which would triple the archive."""
    for entry in (data / "agent/files/cache").iterdir():
        if any(entry.glob("**/raftsman-task.zip")):
            shutil.rmtree(entry)


def store_files(dev: Dev, work: Path) -> None:
    """Runs a queued Job with an upload, a result and a time limit."""
    script = work / "answer.sh"
    script.write_text("echo 42 > answer\n")
    dev.cli("queue", "create", "serial", "-n", "team", "--jobs=1", "--max-run-time=1h")
    flags = ["--name=files", "--image=busybox", "--queue=serial", "--task-timeout=10m", f"--upload={script}", "--collect=answer"]
    dev.cli("job", "run", "-n", "team", *flags, "--", "sh", script.name)


def store_credentials(dev: Dev) -> dict[str, str]:
    """Returns two tokens that never expire, of which one is revoked."""

    def token(name: str) -> str:
        metadata = {"name": name, "annotations": {"kubernetes.io/service-account.name": "robot"}}
        path = dev.create("/api/v1/namespaces/team/secrets", name, metadata=metadata, type="kubernetes.io/service-account-token")
        return base64.b64decode(eventually(lambda: dev.get(path).get("data", {}).get("token"))).decode()

    tokens = {name: token(name) for name in ["valid", "revoked"]}
    dev.cli("credential", "revoke", f"SHA256={hashlib.sha256(tokens['revoked'].encode()).hexdigest()}")
    return tokens


def record_dev(raftsman: Path, python_path: Path, work: Path, out: Path) -> None:
    retention = [f"--{data}-retention=3650d" for data in ["files", "history", "log-archive"]]
    dev = Dev(raftsman, work / "dev", "--node-name=n1", "--files-min-free=0", *retention)
    project_paths = store_projects(dev, python_path, work)
    runs = store_runs(dev)
    webhook = store_webhook(dev)
    core, batch = "/api/v1/namespaces/team", "/apis/batch/v1/namespaces/team"

    def job(name: str, spec: object) -> str:
        return dev.create(f"{batch}/jobs", name, spec=spec)

    def cron(name: str, **spec: object) -> str:
        return dev.create(f"{batch}/cronjobs", name, spec={"jobTemplate": {"spec": job_spec("true")}, **spec})

    secret = {"env": [{"name": "WORD", "valueFrom": {"secretKeyRef": {"name": "login", "key": "password"}}}]}
    paths = [
        dev.create("/api/v1/namespaces", "team"),
        dev.create(f"{core}/secrets", "login", stringData={"password": "swordfish"}),
        dev.create(f"{core}/configmaps", "settings", data={"greeting": "grüß dich"}, binaryData={"bytes": "AP8="}),
        dev.create(f"{core}/serviceaccounts", "robot"),
        dev.create(f"{core}/services", "workers", spec={"clusterIP": "None", "selector": {"app": "worker"}}),
        cron("nightly", schedule="30 2 * * *", timeZone="Europe/Berlin", concurrencyPolicy="Forbid", suspend=True),
        done := job("done", job_spec("echo hello", completions=2)),
        failed := job("failed", job_spec("echo broken; exit 3", backoffLimit=0)),
        held := job("held", job_spec("echo $WORD", secret, suspend=True)),
        job("waiting", job_spec("true", dependsOn=[{"name": "done"}, {"name": "held"}])),
        blocked := job("blocked", job_spec("true", dependsOn=[{"name": "failed"}])),
        files := f"{batch}/jobs/files",
    ]
    store_files(dev, work)
    tokens = store_credentials(dev)
    for path, condition in [(files, "Complete"), (blocked, "Failed"), (done, "Complete"), (failed, "Failed"), (held, "Suspended")]:
        dev.wait(path, condition)
    eventually(lambda: "team" in dev.cli("usage", "-A", "--by=namespace", "-o=csv"))
    time.sleep(3)
    paths += [f"{core}/pods/{pod['metadata']['name']}" for pod in dev.get(f"{core}/pods")["items"]]
    objects = {path: dev.get(path) for path in paths + project_paths + run_paths(dev)}
    run(raftsman, "snapshot", "save", out / "dev.snapshot", "--pki-dir", dev.pki, "--store-endpoints", dev.urls["client"])
    (out / "dev.snapshot").chmod(0o644)
    # The snapshot flushed the state, so this object is in the log only.
    last = dev.create(f"{core}/configmaps", "last", data={"written": "after the snapshot"})
    hashed = json.loads(run(PEERS / "etcdctl", *dev.store_flags, "--endpoints", dev.urls["client"], "endpoint", "hashkv", "-w=json").stdout)
    hashed = hashed[0]["HashKV"]
    expected = {"objects": objects, "last": {last: dev.get(last)}, "revision": hashed["header"]["revision"], "hash": hashed["hash"]}
    expected["tokens"] = tokens
    expected["webhook"] = webhook
    expected["runs"] = runs
    kill(dev.process)
    extend_certificates(dev.data, work)
    evict_python_workers(dev.data)
    (out / "dev.json").write_text(json.dumps(expected, indent=1) + "\n")
    pack(dev.data, out / "dev.tar.gz")


def record_cluster(raftsman: Path, work: Path, out: Path) -> None:
    cluster = ",".join(f"{name}=http://{host}:2380" for name, host in HOSTS.items())
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def etcdctl(*args: object) -> str:
        return run(PEERS / "etcdctl", f"--endpoints=http://{HOSTS['a']}:2379", *args).stdout

    def launch(name: str, state: str) -> Daemon:
        ports = [f"--listen-client={HOSTS[name]}:2379", f"--listen-peer={HOSTS[name]}:2380"]
        flags = [f"--name={name}", f"--initial-cluster={cluster}", f"--initial-cluster-state={state}", "--snapshot-count=200"]
        return start(raftsman, "store", "--insecure", "--data-dir", work / "cluster" / name, *ports, *flags)

    def put(key: str, value: int) -> int:
        body = {name: base64.b64encode(str(text).encode()).decode() for name, text in [("key", key), ("value", value)]}
        return int(json.load(opener.open(f"http://{HOSTS['a']}:2379/v3/kv/put", json.dumps(body).encode()))["header"]["revision"])

    members = {name: launch(name, "new") for name in HOSTS}
    for member in members.values():
        ready(member)
    # Enough entries for the log to be purged.
    revision = max(put(f"key{number % 10}", number) for number in range(1500))
    etcdctl("compact", revision - 20, "--physical")
    kill(members["c"])
    replaced = next(line.split(",")[0] for line in eventually(lambda: etcdctl("member", "list")).splitlines() if ", c, " in line)
    eventually(lambda: etcdctl("member", "remove", replaced))
    shutil.rmtree(work / "cluster/c")
    eventually(lambda: etcdctl("member", "add", "c", f"--peer-urls=http://{HOSTS['c']}:2380"))
    members["c"] = launch("c", "existing")
    ready(members["c"])
    lease = etcdctl("lease", "grant", 86400).split()[1]
    etcdctl("put", "leased", "x", f"--lease={lease}")
    etcdctl("del", "key3")
    # From here on c lags behind the others.
    kill(members["c"])
    eventually(lambda: etcdctl("put", "large", "0123456789" * 1000))
    commands = [
        ["get", "--prefix", "", "-w=json"],
        ["get", "--prefix", "key", f"--rev={revision - 20}", "-w=json"],
        ["lease", "list"],
        ["member", "list"],
    ]
    hashed = json.loads(etcdctl("endpoint", "hashkv", "-w=json"))[0]["HashKV"]
    expected = {"hosts": HOSTS, "hash": hashed["hash"], "compacted": revision - 20, "commands": [[args, etcdctl(*args)] for args in commands]}
    kill(members["a"], members["b"])
    (out / "cluster.json").write_text(json.dumps(expected, indent=1) + "\n")
    pack(work / "cluster", out / "cluster.tar.gz")
