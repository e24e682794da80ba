"""One server and real agents on the loopback interface. Each node has its own processes, mounts and boot ID, and one imaginary GPU."""

import base64
import http.client
import json
import os
import re
import signal
import ssl
import subprocess
import sys
import tempfile
import uuid
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "scripts"))
from launcher import TIMEOUT, Daemon, Failure  # noqa: E402
from launcher import wait_until as wait  # noqa: E402

JOBS = "/apis/batch/v1/namespaces/default/jobs"
CORE = "/api/v1/namespaces/default"
API_PORT = 6443
# With these, a node that is cut off freezes its tasks after 20 seconds, and the server gives them up after 100.
SHORT_TOLERATION = ("--default-unreachable-toleration=20s", "--node-grace=20")
LOST_TIMEOUT = 300
# Each agent has its own group, by which a firewall rule can select its packets.
FIRST_NODE_GID = 61000


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Failure(problem)


class Cluster:
    """Lives in the current directory. Use it only under `isolation.run`, which also ends its processes."""

    def __init__(self, binary: Path, nodes: int, has_pod_network: bool = False, server_flags: tuple[str, ...] = ()):
        require(nodes == 1 or not has_pod_network, "the nodes share a network namespace, so only one can have the Pod network")
        self.binary = binary
        self.server_flags = server_flags
        self.gids: dict[str, int] = {}
        self.network_flag = f"--pod-network={str(has_pod_network).lower()}"
        self.directory = Path.cwd()
        self.data = self.directory / "server"
        self.agents: dict[str, Daemon] = {}
        os.environ["KUBECONFIG"] = str(self.data / "admin.kubeconfig")
        os.environ["XDG_STATE_HOME"] = str(self.directory / "xdg-state")
        os.environ["XDG_CACHE_HOME"] = str(self.directory / "xdg-cache")
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        if has_pod_network:
            # The Pod network needs an interface with a default route. This one leads nowhere.
            for words in ("link add name eth0 type bridge", "address add 10.0.0.1/24 dev eth0", "link set eth0 up", "route add default via 10.0.0.254"):
                subprocess.run(["ip", *words.split()], check=True)
        self._start_server("--init", self.network_flag)
        self.connection = self._connect()
        for index in range(nodes):
            self.boot(f"node-{index}")

    def attempt(self, *arguments: object) -> subprocess.CompletedProcess:
        """Runs the CLI. Its stdout includes its stderr."""
        return subprocess.run(
            [self.binary, *map(str, arguments)], timeout=TIMEOUT, text=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )

    def cli(self, *arguments: object) -> str:
        result = self.attempt(*arguments)
        require(result.returncode == 0, f"`{arguments[0]} {arguments[1]}` exited with {result.returncode}: {result.stdout.strip()}")
        return result.stdout

    def api(self, path: str, method: str = "GET", body: object = None) -> dict:
        try:
            return self._request(path, method, body)
        except (OSError, http.client.HTTPException):
            # The server has restarted, or has closed an idle connection.
            self.connection.close()
            return self._request(path, method, body)

    def submit(self, name: str, flags: list[str], command: list[str]) -> None:
        self.cli("job", "run", "--detach", "--image=host", f"--name={name}", *flags, "--", *command)

    def condition(self, job: str, kind: str) -> dict | None:
        conditions = self.api(f"{JOBS}/{job}").get("status", {}).get("conditions", [])
        return next((condition for condition in conditions if condition["type"] == kind and condition["status"] == "True"), None)

    def require_not_failed(self, job: str) -> None:
        if failed := self.condition(job, "Failed"):
            raise Failure(f"{job} failed: {failed.get('reason')}: {failed.get('message')}")

    def wait_until_complete(self, job: str) -> None:
        wait(f"{job} to complete", lambda: self.require_not_failed(job) or self.condition(job, "Complete"))

    def pod_phases(self, job: str) -> list[str]:
        return [pod["status"]["phase"] for pod in self.api(f"{CORE}/pods?labelSelector=job-name%3D{job}")["items"]]

    def create_queues(self, *guest_flags: str) -> None:
        """The queue `owner` has all GPUs, and `guest` borrows them."""
        self.cli("queue", "create", "owner", "--cohort=all", f"--gpu={len(self.agents)}")
        self.cli("queue", "create", "guest", "--cohort=all", "--gpu=0", *guest_flags)

    def reclaim_gpus(self) -> None:
        """Runs a Job of the owner that needs every GPU."""
        self.submit("owner", ["--queue=owner", "--gpus=1", f"--array={len(self.agents)}", "--gang"], ["true"])
        self.wait_until_complete("owner")

    def boot(self, node: str) -> None:
        devices = self.directory / f"{node}.cdi"
        devices.mkdir(exist_ok=True)
        gpu = {"name": "0", "containerEdits": {"env": [f"NODE={node}"]}}
        (devices / "gpu.json").write_text(json.dumps({"cdiVersion": "0.6.0", "kind": "nvidia.com/gpu", "devices": [gpu]}))
        boot_id = self.directory / f"{node}.boot-id"
        boot_id.write_text(f"{uuid.uuid4()}\n")
        gid = self.gids.setdefault(node, FIRST_NODE_GID + len(self.gids))
        self.agents[node] = self._start(node, [
            "setpriv", f"--regid={gid}", "--keep-groups",
            "unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc",
            "sh", "-c", 'mount --bind "$0" /proc/sys/kernel/random/boot_id || exit; "$@" & wait', boot_id,
            self.binary, "agent", f"--kubeconfig={os.environ['KUBECONFIG']}", f"--data-dir={self.directory / node}",
            f"--node-name={node}", "--image-root=*=/", f"--cdi-spec-dir={devices}", "--loopback-dns=false", self.network_flag,
            "--eviction-hard=nodefs.available<1Gi", "--checkpoint-interval=6s",
        ])

    def crash(self, node: str) -> None:
        """Kills the node's PID namespace, and returns when all its processes are gone."""
        unshare = self.agents[node]
        init = int(Path(f"/proc/{unshare.pid}/task/{unshare.pid}/children").read_text())
        os.kill(init, signal.SIGKILL)
        unshare.wait(TIMEOUT)

    def lose_unsynced_data(self, node: str, inode: int) -> None:
        """Truncates the files of a directory on a crashed node, as a loss of power can. The kill alone keeps them."""
        directories = [path for path in (self.directory / node).rglob("*") if path.is_dir() and path.stat().st_ino == inode]
        require(directories, f"{node} has no directory with the inode {inode}")
        for file in directories[0].iterdir():
            os.truncate(file, 0)

    def cut_off(self, node: str) -> None:
        """Drops the node's packets to the server."""
        rule = f"meta skgid {self.gids[node]} tcp dport {API_PORT} drop"
        rules = f"table inet partition {{\n chain output {{\n type filter hook output priority 0\n {rule}\n }}\n}}\n"
        subprocess.run(["nft", "--file", "-"], input=rules, text=True, check=True)

    def heal(self) -> None:
        subprocess.run(["nft", "delete", "table", "inet", "partition"], check=True)

    def crash_server(self) -> None:
        self.server.kill()
        self.server.wait(TIMEOUT)

    def boot_server(self) -> None:
        self._start_server()

    def stored_files(self, job: str, name: str) -> list[Path]:
        """Downloads the checkpoints from which the Job would resume, and returns the files with this name."""
        directory = Path(tempfile.mkdtemp(prefix="checkpoint-", dir=self.directory))
        has_downloaded = self.attempt("job", "download", job, directory / "files", "--checkpoint").returncode == 0
        return sorted(directory.rglob(name)) if has_downloaded else []

    def save_snapshot(self) -> None:
        self.cli("snapshot", "save", "snapshot", f"--pki-dir={self.data / 'pki'}")

    def restore_paused(self) -> None:
        """Replaces the store. The file store stays, and the agents keep running."""
        self.server.terminate()
        self.server.wait(TIMEOUT)
        (self.data / "store").rename(self.directory / "replaced-store")
        self.cli("snapshot", "restore", "snapshot", f"--data-dir={self.data}", "--name=server", "--paused")
        self._start_server()

    def diagnostics(self) -> str:
        lines = []
        for job in self.api(JOBS)["items"]:
            name = job["metadata"]["name"]
            lines += [f"--- job why {name}", self.attempt("job", "why", name).stdout.rstrip()]
            lines += [f"--- job logs {name}", *self.attempt("job", "logs", name).stdout.splitlines()[-20:]]
        lines.append("--- Pods")
        for pod in self.api(f"{CORE}/pods")["items"]:
            status = pod["status"]
            lines.append(f"{pod['metadata']['name']} {pod['spec'].get('nodeName')} {status['phase']} {status.get('reason', '')}")
            for condition in status.get("conditions", []):
                if condition["type"].startswith(("raftsman.io/", "Disruption")):
                    lines.append(f"  {condition['type']} {condition.get('reason')}: {condition.get('message', '')}")
        lines.append("--- warning events")
        for event in self.api(f"{CORE}/events?fieldSelector=type%3DWarning")["items"]:
            lines.append(f"{event['involvedObject']['name']} {event['reason']}: {event['message']}")
        return "\n".join(lines)

    def _start_server(self, *flags: str) -> None:
        command = [self.binary, "server", f"--data-dir={self.data}", "--name=server", "--advertise-address=127.0.0.1"]
        self.server = self._start("server", [*command, "--files-min-free=1Gi", *self.server_flags, *flags])

    def _start(self, name: str, command: list) -> Daemon:
        daemon = Daemon(name, command, self.directory / f"{name}.log")
        daemon.wait_until_ready()
        return daemon

    def _connect(self) -> http.client.HTTPSConnection:
        kubeconfig = Path(os.environ["KUBECONFIG"]).read_text()

        def pem(key: str) -> str:
            return base64.b64decode(re.search(rf'{key}-data"?: "?([\w+/=]+)', kubeconfig)[1]).decode()

        identity = self.directory / "admin.pem"
        identity.write_text(pem("client-certificate") + pem("client-key"))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=pem("certificate-authority"))
        context.load_cert_chain(identity)
        return http.client.HTTPSConnection("127.0.0.1", API_PORT, context=context, timeout=TIMEOUT)

    def _request(self, path: str, method: str, body: object) -> dict:
        self.connection.request(method, path, None if body is None else json.dumps(body), {"Content-Type": "application/json"})
        response = self.connection.getresponse()
        text = response.read().decode()
        require(response.status < 300, f"{method} {path} returned {response.status}: {text}")
        return json.loads(text)
