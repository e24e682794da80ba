#!/usr/bin/env python3
"""Records what a release stores and offers, for the test suite `compatibility`.

    scripts/record_release.py record BIN_DIR COMMIT    writes tests/fixtures/releases/COMMIT/
    scripts/record_release.py interface BIN_DIR        prints the interface, one item a line

BIN_DIR holds the release's binaries. `record` needs root and openssl; both need `make peers`. The files are:

    interface.txt   commands, flags, variables, config keys, RPCs, message fields, REST resources and metrics
    dev.tar.gz      the directory of a killed `raftsman dev`: store, PKI, tokens, logs of finished Pods, uploads and results
    dev.snapshot    a snapshot of it
    dev.json        its objects as the release served them, its hash, and a valid and a revoked token
    cluster.tar.gz  three killed store members: a purged log, kept snapshots, a replaced member, unapplied entries
    cluster.json    etcdctl commands, and what the release returned for them

Only the certificates differ from what the release wrote: they are signed again for 100 years. The keys and tokens in the
fixtures protect nothing.
"""

import base64
import hashlib
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")
# A decoded protobuf message: the values by field number.
Fields = dict[int, list[Any]]

CACHE = Path(os.environ.get("RAFTSMAN_CACHE", Path.home() / ".cache/raftsman"))
PEERS = Path(os.environ.get("RAFTSMAN_PEERS", CACHE / "peers"))
RELEASES = Path(__file__).resolve().parent.parent / "tests/fixtures/releases"
DAEMONS = ["dev", "server", "store", "apiserver", "controllers", "scheduler", "agent"]
# Peer URLs are part of the stored data. No other test uses this loopback network.
HOSTS = {"a": "127.255.0.1", "b": "127.255.0.2", "c": "127.255.0.3"}
ENV = {name: value for name, value in os.environ.items() if not name.startswith("RAFTSMAN_")}
ENV.update(RAFTSMAN_IMAGE_ROOT="*=/", RAFTSMAN_EVICTION_HARD="memory.available<10Mi")
started: list[subprocess.Popen[str]] = []


def run(*args: object, check: bool = True, input: str | None = None) -> subprocess.CompletedProcess[str]:
    done = subprocess.run([str(arg) for arg in args], capture_output=True, text=True, env=ENV, timeout=120, input=input)
    if check and done.returncode != 0:
        raise RuntimeError(f"{done.args}: {done.stderr}")
    return done


def eventually(attempt: Callable[[], T]) -> T:
    deadline = time.monotonic() + 90
    while True:
        try:
            if result := attempt():
                return result
            failure = "not yet"
        except (RuntimeError, OSError) as error:
            failure = str(error)
        if time.monotonic() > deadline:
            raise RuntimeError(f"timed out: {failure}")
        time.sleep(0.2)


def start(*args: object) -> subprocess.Popen[str]:
    process = subprocess.Popen([str(arg) for arg in args], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, env=ENV)
    started.append(process)
    return process


def ready(process: subprocess.Popen[str]) -> dict[str, str]:
    line = process.stdout.readline() if process.stdout else ""
    if not line.startswith("ready"):
        raise RuntimeError(f"{process.args!r} did not start")
    return dict(field.split("=", 1) for field in line.split()[1:])


def search(pattern: str, text: str) -> re.Match[str]:
    if found := re.search(pattern, text):
        return found
    raise RuntimeError(f"expected {pattern} in: {text}")


def kill(*processes: subprocess.Popen[str]) -> None:
    for process in processes:
        process.kill()
    for process in processes:
        process.wait()


class Dev:
    """A running `raftsman dev` and its clients."""

    def __init__(self, raftsman: Path, data: Path, *flags: str) -> None:
        self.raftsman, self.data, self.pki = raftsman, data, data / "pki"
        self.process = start(raftsman, "dev", "--data-dir", data, "--listen-api=127.0.0.1:0", "--listen-client=127.0.0.1:0", *flags)
        self.urls = ready(self.process)
        self.token = (data / "admin.token").read_text().strip()
        self.store_files = [self.pki / name for name in ["store-ca.crt", "store-client.crt", "store-client.key"]]
        self.store_flags = [f"--{flag}={file}" for flag, file in zip(["cacert", "cert", "key"], self.store_files)]

    def request(self, path: str, body: object = None, port: str = "api") -> str:
        context = ssl.create_default_context(cafile=self.pki / "ca.crt" if port == "api" else self.store_files[0])
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if port != "api":
            context.load_cert_chain(self.store_files[1], self.store_files[2])
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        request = urllib.request.Request(self.urls[port] + path, json.dumps(body).encode() if body else None, headers)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
        return str(opener.open(request, timeout=30).read(), "utf-8")

    def cli(self, *args: object) -> str:
        return run("env", f"KUBECONFIG={self.data}/admin.kubeconfig", self.raftsman, *args).stdout

    def get(self, path: str) -> Any:
        return json.loads(self.request(path))

    def create(self, collection: str, name: str, **fields: object) -> str:
        self.request(collection, {"metadata": {"name": name}, **fields})
        return f"{collection}/{name}"

    def wait(self, job: str, condition: str) -> None:
        def holds(found: dict[str, str]) -> bool:
            return found["type"] == condition and found["status"] == "True"

        eventually(lambda: any(map(holds, self.get(job)["status"].get("conditions", []))))


def job_spec(script: str, container: dict[str, Any] | None = None, **fields: object) -> dict[str, Any]:
    main = {"name": "main", "image": "busybox", "command": ["/bin/sh", "-c", script], **(container or {})}
    return {"template": {"spec": {"restartPolicy": "Never", "containers": [main]}}, **fields}


def command_lines(raftsman: Path, words: Sequence[str] = ()) -> Iterator[str]:
    text = run(raftsman, *words, "--help").stdout
    name = " ".join(["raftsman", *words])
    yield f"command {name}"
    arguments = re.search(r"^Arguments:\n(.*?)^Options:", text, re.M | re.S)
    for number, _ in enumerate(re.findall(r"^  [<\[][A-Z_]+", arguments[1] if arguments else "", re.M), 1):
        yield f"argument {name} {number}"
    flags = []
    for block in re.split(r"^(?=  -\w, --| {6}--)", text.split("\nExample")[0], flags=re.M)[1:]:
        short, flag, value = search(r"^ +(?:(-\w), )?(--[\w-]+)( <)?", block).groups()
        block = " ".join(block.split())
        flags.append(flag[2:])
        yield f"flag {name} {flag}{' VALUE' if value else ''}"
        if short:
            yield f"short {name} {flag} {short}"
        yield from (f"env {name} {flag} {variable}" for variable in re.findall(r"\[env: (\w+)=", block))
        values = re.findall(r"(?<= - )([\w-]+)(?=:| - | \[|$)", block.partition("Possible values:")[2])
        for listed in re.findall(r"\[possible values: ([^]]*)\]", block):
            values += listed.split(", ")
        yield from (f"value {name} {flag} {value}" for value in values)
    if len(words) == 1 and words[0] in DAEMONS:
        yield from (f"config {words[0]} {key}" for key in config_keys(raftsman, words[0], flags))
    commands = re.search(r"^Commands:\n(.*?)\n\n", text, re.M | re.S)
    for command in re.findall(r"^  (\w[\w-]*)", commands[1] if commands else "", re.M):
        if command != "help":
            yield from command_lines(raftsman, (*words, command))


def config_keys(raftsman: Path, daemon: str, keys: list[str]) -> list[str]:
    """The keys that a config file may set. The unknown flag ends the daemon once it has read the file."""
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        while True:
            Path(file.name).write_text(f"[{daemon}]\n" + "".join(f"{key} = []\n" for key in keys))
            done = run(raftsman, daemon, "--config", file.name, "--no-such-flag", check=False)
            if done.returncode == 2:
                return keys
            keys.remove(search(r'(?:has no|unknown) setting "(.*?)"', done.stderr)[1])


def decode(message: bytes) -> Fields:
    """A protobuf message of varints and length-delimited fields: the values by field number."""
    at = 0

    def varint() -> int:
        nonlocal at
        value = shift = 0
        while True:
            byte, at = message[at], at + 1
            value, shift = value | (byte & 127) << shift, shift + 7
            if byte < 128:
                return value

    fields: Fields = {}
    while at < len(message):
        tag, number = varint(), varint()
        value: int | bytes = number
        if tag & 7 == 2:
            value, at = message[at : at + number], at + number
        fields.setdefault(tag >> 3, []).append(value)
    return fields


def rpc_lines(port: str, url: str, flags: list[str]) -> Iterator[str]:
    """The RPCs that a port serves, by reflection, and every field that they reach."""
    grpcurl = [PEERS / "grpcurl", *flags]
    address = url.removeprefix("https://")
    served = run(*grpcurl, address, "list").stdout.split()
    with tempfile.NamedTemporaryFile() as descriptors:
        run(*grpcurl, "-protoset-out", descriptors.name, address, "describe")
        files = [decode(file) for file in decode(descriptors.read())[1]]
    messages: dict[str, Fields] = {}
    enums: dict[str, Fields] = {}
    reached: list[str] = []

    def text(fields: Fields, number: int) -> str:
        return str(fields.get(number, [b""])[0], "utf-8")

    def collect(scope: str, message_bytes: list[bytes], enum_bytes: list[bytes]) -> None:
        for enum in map(decode, enum_bytes):
            enums[f"{scope}.{text(enum, 1)}"] = enum
        for message in map(decode, message_bytes):
            name = f"{scope}.{text(message, 1)}"
            messages[name] = message
            collect(name, message.get(3, []), message.get(4, []))

    for file in files:
        collect(f".{text(file, 2)}", file.get(4, []), file.get(5, []))
        for service in map(decode, file.get(6, [])):
            name = f"{text(file, 2)}.{text(service, 1)}"
            for method in map(decode, service.get(2, []) if name in served else []):
                sides = [f"{'stream ' * method.get(flag, [0])[0]}{text(method, kind)[1:]}" for kind, flag in [(2, 5), (3, 6)]]
                yield f"rpc {port} {name}/{text(method, 1)} {sides[0]} -> {sides[1]}"
                reached += [text(method, 2), text(method, 3)]
    while reached:
        name = reached.pop()
        for value in map(decode, enums.pop(name, {}).get(2, [])):
            yield f"enum {name[1:]} {text(value, 1)} = {value.get(2, [0])[0]}"
        for field in map(decode, messages.pop(name, {}).get(2, [])):
            kind = ("repeated " if field[4] == [3] else "") + (text(field, 6)[1:] or f"type{field[5][0]}")
            yield f"field {name[1:]} {text(field, 1)} = {field[3][0]} {kind}"
            reached.append(text(field, 6))


def interface(raftsman: Path, work: Path) -> str:
    lines = set(command_lines(raftsman))
    dev = Dev(raftsman, work / "interface", "--runtime=simulated")
    dev.wait(dev.create("/apis/batch/v1/namespaces/default/jobs", "counted", spec=job_spec("true")), "Complete")
    lines.update(rpc_lines("api", dev.urls["api"], [f"--cacert={dev.pki}/ca.crt", "-H", f"authorization: Bearer {dev.token}"]))
    lines.update(rpc_lines("store", dev.urls["client"], dev.store_flags))
    groups = [f"/apis/{version['groupVersion']}" for group in dev.get("/apis")["groups"] for version in group["versions"]]
    for group in ["/api/v1", *groups]:
        lines.update(f"rest {group}/{kind['name']} {verb}" for kind in dev.get(group)["resources"] for verb in kind["verbs"])
    for port, name in [("api", "api"), ("client", "store")]:
        families = re.findall(r"^# TYPE (\S+ \S+)", dev.request("/metrics", port=port), re.M)
        lines.update(f"metric {name} {family}" for family in families)
    dev.process.terminate()
    dev.process.wait()
    return "".join(f"{line}\n" for line in sorted(lines))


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


def record_dev(raftsman: Path, work: Path, out: Path) -> None:
    dev = Dev(raftsman, work / "dev", "--node-name=n1", "--files-min-free=0", "--files-retention=3650d", "--history-retention=3650d")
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
    objects = {path: dev.get(path) for path in paths}
    run(raftsman, "snapshot", "save", out / "dev.snapshot", "--pki-dir", dev.pki, "--store-endpoints", dev.urls["client"])
    (out / "dev.snapshot").chmod(0o644)
    # The snapshot flushed the state, so this object is in the log only.
    last = dev.create(f"{core}/configmaps", "last", data={"written": "after the snapshot"})
    hashed = json.loads(run(PEERS / "etcdctl", *dev.store_flags, "--endpoints", dev.urls["client"], "endpoint", "hashkv", "-w=json").stdout)
    hashed = hashed[0]["HashKV"]
    expected = {"objects": objects, "last": {last: dev.get(last)}, "revision": hashed["header"]["revision"], "hash": hashed["hash"]}
    expected["tokens"] = tokens
    kill(dev.process)
    extend_certificates(dev.data, work)
    (out / "dev.json").write_text(json.dumps(expected, indent=1) + "\n")
    pack(dev.data, out / "dev.tar.gz")


def record_cluster(raftsman: Path, work: Path, out: Path) -> None:
    cluster = ",".join(f"{name}=http://{host}:2380" for name, host in HOSTS.items())
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def etcdctl(*args: object) -> str:
        return run(PEERS / "etcdctl", f"--endpoints=http://{HOSTS['a']}:2379", *args).stdout

    def launch(name: str, state: str) -> subprocess.Popen[str]:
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


def main() -> None:
    with tempfile.TemporaryDirectory() as work:
        try:
            match sys.argv[1:]:
                case ["interface", binaries]:
                    print(interface(Path(binaries) / "raftsman", Path(work)), end="")
                case ["record", binaries, commit]:
                    raftsman, out = Path(binaries) / "raftsman", RELEASES / commit
                    out.mkdir(parents=True)
                    (out / "interface.txt").write_text(interface(raftsman, Path(work)))
                    record_dev(raftsman, Path(work), out)
                    record_cluster(raftsman, Path(work), out)
                case _:
                    sys.exit(__doc__)
        finally:
            kill(*started)


if __name__ == "__main__":
    main()
