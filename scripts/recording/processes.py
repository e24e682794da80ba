"""Runs a release's executable and its clients."""

import json
import os
import re
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from launcher import Daemon, DevCluster

T = TypeVar("T")

CACHE = Path(os.environ.get("RAFTSMAN_CACHE", Path.home() / ".cache/raftsman"))
PEERS = Path(os.environ.get("RAFTSMAN_PEERS", CACHE / "peers"))
PYTHON = CACHE / "python/bin/python"
ENV = {name: value for name, value in os.environ.items() if not name.startswith("RAFTSMAN_")}
ENV.update(RAFTSMAN_IMAGE_ROOT="*=/", RAFTSMAN_EVICTION_HARD="memory.available<10Mi")
started: list[Daemon] = []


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


def start(*args: object) -> Daemon:
    process = Daemon(f"raftsman {args[1]}", args, env=ENV)
    started.append(process)
    return process


def ready(process: Daemon) -> dict[str, str]:
    return process.wait_until_ready()


def search(pattern: str, text: str) -> re.Match[str]:
    if found := re.search(pattern, text):
        return found
    raise RuntimeError(f"expected {pattern} in: {text}")


def kill(*processes: Daemon) -> None:
    for process in processes:
        process.kill()
    for process in processes:
        process.wait()


class Dev(DevCluster):
    """A running `raftsman dev` and its clients."""

    def __init__(self, raftsman: Path, data: Path, *flags: str) -> None:
        self.raftsman, self.data, self.pki = raftsman, data, data / "pki"
        super().__init__(raftsman, data, *flags, env=ENV)
        started.append(self.process)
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
        return run("env", f"KUBECONFIG={self.kubeconfig}", self.raftsman, *args).stdout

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
