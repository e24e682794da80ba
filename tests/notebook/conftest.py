"""A `dev` cluster whose node starts with an empty cache, and a Jupyter kernel for each test. Run them with run.sh."""

import json
import os
import shutil
import subprocess
import sys
import textwrap
from dataclasses import dataclass
from pathlib import Path

import pytest
from jupyter_client import KernelManager

sys.path.append(str(Path(__file__).resolve().parents[2] / "scripts"))
from launcher import DevCluster, wait_until  # noqa: E402

# Of one wait, and of a cell's silence. A cell may wait for gigabytes.
WAIT_SECONDS = 120
CELL_SECONDS = 1800
# These say where packages and models come from.
DOWNLOAD_VARIABLES = (
    *("UV_DEFAULT_INDEX", "UV_INDEX", "HF_ENDPOINT", "HF_HUB_"),
    *("SSL_CERT_", "REQUESTS_CA_BUNDLE", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"),
)
# The tasks' requirements files. They take their versions from the kernel's.
REQUIREMENTS = {"search.txt": ["optuna", "scikit-learn"], "embed.txt": ["sentence-transformers"]}


@dataclass
class Cluster:
    kubeconfig: Path

    def job(self, *arguments):
        command = [os.environ["NOTEBOOK_SERVER"], "job", *arguments]
        env = {**os.environ, "KUBECONFIG": str(self.kubeconfig)}
        return subprocess.check_output(command, env=env, text=True, timeout=WAIT_SECONDS)

    def running_jobs(self):
        def has_ended(job):
            conditions = job.get("status", {}).get("conditions", [])
            return any(condition["type"] in ("Complete", "Failed") and condition["status"] == "True" for condition in conditions)

        jobs = json.loads(self.job("list", "--output=json"))["items"]
        return [job["metadata"]["name"] for job in jobs if not has_ended(job)]

    def wait_until_idle(self):
        wait_until("all Jobs to end", lambda: not self.running_jobs())


class Cell:
    """A cell that has been sent to the kernel. `output` is what the notebook has shown under it so far."""

    def __init__(self, client, code):
        self.client = client
        self.id = client.execute(textwrap.dedent(code))
        self.output = ""
        self.error = None
        self.has_ended = False

    def wait_for(self, text):
        while text not in self.output:
            assert not self.has_ended, f"the cell has ended without showing {text!r}"
            self._receive()

    def wait(self):
        while not self.has_ended:
            self._receive()
        return self

    def _receive(self):
        message = self.client.get_iopub_msg(timeout=CELL_SECONDS)
        if message["parent_header"].get("msg_id") != self.id:
            return
        content = message["content"]
        match message["msg_type"]:
            case "stream":
                self._show(content["text"])
            case "display_data" | "update_display_data" | "execute_result" if content["data"]:
                self._show(content["data"]["text/plain"] + "\n")
            case "error":
                self.error = content["ename"]
                self._show("\n".join(content["traceback"]) + "\n")
            case "status":
                self.has_ended = content["execution_state"] == "idle"

    def _show(self, text):
        self.output += text
        print(text, end="", flush=True)


class Kernel:
    def __init__(self, directory, env):
        self.manager = KernelManager(transport="ipc", connection_file=str(directory / ".kernel.json"))
        self.manager.start_kernel(cwd=directory, env=env)
        self.client = self.manager.client()
        self.client.start_channels()
        self.client.wait_for_ready(WAIT_SECONDS)

    def start(self, code):
        return Cell(self.client, code)

    def run(self, code):
        cell = self.start(code).wait()
        assert cell.error is None, f"the cell has raised {cell.error}"
        return cell

    def value(self, expression):
        """Evaluates an expression whose value JSON can hold."""
        request = {"value": f"__import__('IPython').display.JSON([{expression}])"}
        reply = self.client.execute("", silent=True, user_expressions=request, reply=True, timeout=CELL_SECONDS)
        result = reply["content"]["user_expressions"]["value"]
        assert result["status"] == "ok", result
        return result["data"]["application/json"][0]

    def close(self):
        self.client.stop_channels()
        self.manager.shutdown_kernel()


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("cluster")
    flags = ["--listen-ui=127.0.0.1:0", "--pod-network=false", "--image-root=*=/"]
    env = {**os.environ, "KUBECONFIG": str(directory / "data/admin.kubeconfig")}
    dev = DevCluster(os.environ["NOTEBOOK_SERVER"], directory / "data", *flags, log=directory / "log", env=env)
    try:
        yield Cluster(dev.kubeconfig)
    finally:
        dev.process.stop()


@pytest.fixture
def shared(tmp_path):
    """A directory that the test, the kernel and the tasks can write to."""
    directory = tmp_path / "shared"
    directory.mkdir()
    return directory


@pytest.fixture
def kernel(cluster, shared, tmp_path):
    """Runs in the `notebooks/` of a project. Its first cell has defined `SHARED`, and `OPTIONS` for executors."""
    project = tmp_path / "project"
    (project / "notebooks").mkdir(parents=True)
    shutil.copy(Path(__file__).with_name("requirements.txt"), project / "versions.txt")
    for name, packages in REQUIREMENTS.items():
        (project / name).write_text("\n".join(["-c versions.txt", *packages, ""]))
    task_env = {name: value for name, value in os.environ.items() if name.upper().startswith(DOWNLOAD_VARIABLES)}
    options = {"upload": "..", "volume": str(shared), "env": {**task_env, "PATH": os.environ["NOTEBOOK_TASK_PATH"]}}
    env = {**os.environ, "KUBECONFIG": str(cluster.kubeconfig), "IPYTHONDIR": str(tmp_path / "ipython")}
    kernel = Kernel(project / "notebooks", env)
    try:
        kernel.run(f"""
            %colors nocolor
            import os, sys, time
            from pathlib import Path
            import raftsman

            SHARED = Path({str(shared)!r})
            OPTIONS = {options!r}
        """)
        yield kernel
    finally:
        kernel.close()
        if names := cluster.running_jobs():
            cluster.job("cancel", *names)
        cluster.wait_until_idle()
