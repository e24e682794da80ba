#!/usr/bin/env python3
"""Measures how fast Raftsman, Slurm, HyperQueue, crun and the kernel alone run real processes on one node.

Each task is a bash that sends its number in a datagram to this script, so every system is timed alike: from the submission until
the last task has run. The run fails unless every task ran exactly once and its system reports success.

Run it through bench_processes.sh, which provides Slurm, HyperQueue and a network namespace.
"""
import argparse
import hashlib
import importlib
import json
import os
import socket
import statistics
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from launcher import Daemon, DevCluster, wait_until

TIMEOUT = 300
IMAGE = "localhost/bash:1"
# The first step of a chain sleeps for this many seconds, while the others are submitted.
CHAIN_DELAY = 1
SO_RCVBUFFORCE = 33
# The address that netns.sh gives to this network namespace. Pods reach it too.
ADDRESS = "192.0.2.1"


@dataclass
class Setup:
    options: argparse.Namespace
    directory: Path
    # Ends what the system has started.
    stack: ExitStack

    def start(self, name: str, command: list[str], env: dict[str, str]) -> Callable[[], str]:
        """Starts a daemon. The returned function reads its output, and fails if it has exited."""
        daemon = Daemon(name, command, self.directory / f"{name}.log", env)
        self.stack.callback(daemon.stop)
        return daemon.output

    def start_dev(self, raftsman: str, flags: list[str], env: dict[str, str]) -> Path:
        """Starts a cluster, and returns its kubeconfig."""
        flags = [*flags, "--eviction-hard=memory.available<100Mi"]
        cluster = DevCluster(raftsman, self.directory / "data", *flags, log=self.directory / "raftsman.log", env=env)
        self.stack.callback(cluster.process.stop)
        return cluster.kubeconfig


class System(Protocol):
    def array(self, script: str, tasks: int) -> None:
        """Submits tasks that run `script` with their number, from 0, in place of INDEX."""

    def chain(self, scripts: list[str]) -> None:
        """Submits tasks that each depend on the one before."""

    def finish(self) -> None:
        """Waits for all submitted tasks, and fails unless they succeeded."""


def run(command: list[str], env: dict[str, str] | None = None) -> str:
    result = subprocess.run(command, env=env, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    if result.returncode != 0:
        sys.exit(f"{' '.join(command)} failed with code {result.returncode}: {result.stderr}")
    return result.stdout.strip()


class Raftsman:
    """`raftsman dev` with Job manifests. Each task is a container on the host's root filesystem and network."""

    def __init__(self, setup: Setup, node: tuple[str, ...] = ("--pod-network=false", "--image-root=*=/"), daemon: str | None = None) -> None:
        """`daemon` is the executable of the cluster, if it is not that of the client commands."""
        self.options = setup.options
        self.manifest = setup.directory / "job.json"
        self.jobs = 0
        self.env = {"PATH": os.environ["PATH"], "HOME": str(setup.directory)}
        flags = [*node, f"--max-pods={self.options.parallel + 10}"]
        self.env["RAFTSMAN_KUBECONFIG"] = str(setup.start_dev(daemon or self.options.raftsman, flags, self.env))

    def submit(self, script: str, **spec: object) -> str:
        self.jobs += 1
        name = f"job-{self.jobs}"
        container = {"name": "main", "image": IMAGE, "command": ["bash", "-c", script]}
        template = {"spec": {"restartPolicy": "Never", "containers": [container]}}
        job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {"template": template, **spec}}
        self.manifest.write_text(json.dumps(job))
        run([self.options.raftsman, "job", "submit", str(self.manifest)], self.env)
        return name

    def array(self, script: str, tasks: int) -> None:
        script = script.replace("INDEX", "$JOB_COMPLETION_INDEX")
        self.submit(script, completionMode="Indexed", completions=tasks, parallelism=self.options.parallel)

    def chain(self, scripts: list[str]) -> None:
        after: list[dict[str, str]] = []
        for script in scripts:
            after = [{"name": self.submit(script, dependsOn=after)}]

    def finish(self) -> None:
        run([self.options.raftsman, "job", "watch", "--all"], self.env)


def with_image(setup: Setup, has_network: bool) -> Raftsman:
    """Each task has an overlay over an imported image, which contains bash and its libraries."""
    layer, archive = setup.directory / "layer.tar", setup.directory / "image.tar"
    with tarfile.open(layer, "w", dereference=True) as files:
        for path in ["/bin/bash", "/bin/sleep", *(word for word in run(["ldd", "/bin/bash"]).split() if word.startswith("/"))]:
            files.add(path)
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.read_bytes()).hexdigest()}"]}
    config = {"os": "linux", "architecture": run(["dpkg", "--print-architecture"]), "config": {}, "rootfs": rootfs}
    layer.with_name("config.json").write_text(json.dumps(config))
    layer.with_name("manifest.json").write_text(json.dumps([{"Config": "config.json", "RepoTags": [IMAGE], "Layers": [layer.name]}]))
    run(["tar", "-cf", str(archive), "-C", str(setup.directory), "manifest.json", "config.json", layer.name])
    system = Raftsman(setup, (f"--pod-network={str(has_network).lower()}",))
    run([setup.options.raftsman, "image", "import", f"--data-dir={setup.directory / 'data'}", str(archive)], system.env)
    return system


class JobRun(Raftsman):
    """With `raftsman job run`, whose containers also have an init process."""

    def job_run(self, script: str, *flags: str) -> str:
        command = [self.options.raftsman, "job", "run", "--detach", f"--image={IMAGE}", *flags, "--", "bash", "-c", script]
        return run(command, self.env).rpartition("/")[2]

    def array(self, script: str, tasks: int) -> None:
        self.job_run(script.replace("INDEX", "$JOB_COMPLETION_INDEX"), f"--array={tasks}", f"--parallel={self.options.parallel}")

    def chain(self, scripts: list[str]) -> None:
        after: list[str] = []
        for script in scripts:
            after = [f"--after={self.job_run(script, *after)}"]


class Slurm:
    """Without authentication, isolation or accounting, and with the scheduler's delays turned off."""

    def __init__(self, setup: Setup) -> None:
        if setup.options.slurm is None:
            sys.exit("--slurm is missing: run this script through bench_processes.sh")
        self.root = setup.options.slurm / "usr"
        self.completions = setup.directory / "completions"
        self.submitted = 0
        plugins = next(self.root.glob("lib/*/slurm-wlm"))
        config = setup.directory / "slurm.conf"
        config.write_text(self.config(setup, plugins))
        libraries = f"{plugins}:{plugins.parent}"
        self.env = {"PATH": os.environ["PATH"], "SLURM_CONF": str(config), "LD_LIBRARY_PATH": libraries}
        controller = setup.start("slurmctld", [f"{self.root}/sbin/slurmctld-wlm", "-D"], self.env)
        step_daemon = f"{self.root}/sbin/slurmstepd-wlm"
        node = setup.start("slurmd", [f"{self.root}/sbin/slurmd-wlm", "-D", "-N", "n1", "-d", step_daemon], self.env)

        def is_idle() -> bool:
            controller()
            node()
            return run([f"{self.root}/bin/sinfo", "--noheader", "--format=%t"], self.env) == "idle"

        wait_until("Slurm", is_idle, TIMEOUT)

    def config(self, setup: Setup, plugins: Path) -> str:
        state = setup.directory
        return f"""
            ClusterName=bench
            SlurmctldHost={socket.gethostname().partition('.')[0]}(127.0.0.1)
            SlurmUser=root
            PluginDir={plugins}
            AuthType=auth/none
            CredType=cred/none
            ProctrackType=proctrack/pgid
            TaskPlugin=task/none
            MpiDefault=none
            MailProg=/bin/true
            SelectType=select/cons_tres
            SelectTypeParameters=CR_CPU
            SchedulerParameters=batch_sched_delay=0,sched_min_interval=0,sched_interval=1
            SlurmdParameters=config_overrides
            MaxArraySize={setup.options.tasks + 1}
            MaxJobCount={setup.options.tasks + 10_000}
            JobCompType=jobcomp/filetxt
            JobCompLoc={self.completions}
            StateSaveLocation={state}/controller
            SlurmdSpoolDir={state}/node
            SlurmctldPidFile={state}/slurmctld.pid
            SlurmdPidFile={state}/slurmd.pid
            SlurmctldDebug=error
            SlurmdDebug=error
            NodeName=n1 NodeAddr=127.0.0.1 CPUs={setup.options.parallel}
            PartitionName=main Nodes=n1 Default=YES State=UP
        """

    def submit(self, script: str, *flags: str) -> str:
        # --wrap would start bash from sh.
        file = self.completions.with_name("task.sh")
        file.write_text(f"#!/bin/bash\n{script}\n")
        return run([f"{self.root}/bin/sbatch", "--parsable", "--output=/dev/null", "--chdir=/", *flags, str(file)], self.env)

    def array(self, script: str, tasks: int) -> None:
        self.submit(script.replace("INDEX", "$SLURM_ARRAY_TASK_ID"), f"--array=0-{tasks - 1}")
        self.submitted += tasks

    def chain(self, scripts: list[str]) -> None:
        after: list[str] = []
        for script in scripts:
            after = [f"--dependency=afterok:{self.submit(script, *after)}"]
        self.submitted += len(scripts)

    def finish(self) -> None:
        wait_until("Slurm's queue to empty", lambda: not run([f"{self.root}/bin/squeue", "--noheader"], self.env), TIMEOUT)
        completed = self.completions.read_text().count("JobState=COMPLETED")
        if completed != self.submitted:
            sys.exit(f"Slurm completed {completed} of {self.submitted} tasks")


class HyperQueue:
    """The server and one worker, which its Python package runs in this process. There is no journal."""

    def __init__(self, setup: Setup) -> None:
        cluster = importlib.import_module("hyperqueue.cluster")
        self.new_job = importlib.import_module("hyperqueue").Job
        worker = cluster.WorkerConfig(cores=setup.options.parallel)
        self.client = setup.stack.enter_context(cluster.LocalCluster(str(setup.directory), worker)).client()
        self.jobs: list[Any] = []

    def array(self, script: str, tasks: int) -> None:
        job = self.new_job()
        for index in range(tasks):
            job.program(["bash", "-c", script.replace("INDEX", str(index))], stdout=None, stderr=None)
        self.jobs.append(self.client.submit(job))

    def chain(self, scripts: list[str]) -> None:
        job = self.new_job()
        after: list[Any] = []
        for script in scripts:
            after = [job.program(["bash", "-c", script], stdout=None, stderr=None, deps=after)]
        self.jobs.append(self.client.submit(job))

    def finish(self) -> None:
        # It raises an exception if a task has failed.
        self.client.wait_for_jobs(self.jobs)
        self.jobs.clear()


class Xargs:
    """No scheduler at all: the limit of the machine."""

    def __init__(self, setup: Setup) -> None:
        self.setup = setup

    def for_each(self, words: list[str], parallel: int) -> list[str]:
        file = self.setup.directory / "tasks"
        file.write_text("\0".join(words))
        return ["xargs", "--null", f"--arg-file={file}", f"--max-procs={parallel}", "--replace=WORD"]

    def command(self, scripts: list[str], parallel: int) -> list[str]:
        return [*self.for_each(scripts, parallel), "bash", "-c", "WORD"]

    def submit(self, scripts: list[str], parallel: int) -> None:
        self.process = self.setup.stack.enter_context(subprocess.Popen(self.command(scripts, parallel), stdin=subprocess.DEVNULL))

    def array(self, script: str, tasks: int) -> None:
        self.submit([script.replace("INDEX", str(index)) for index in range(tasks)], self.setup.options.parallel)

    def chain(self, scripts: list[str]) -> None:
        self.submit(scripts, 1)

    def finish(self) -> None:
        if self.process.wait(TIMEOUT) != 0:
            sys.exit(f"a task of {type(self).__name__} failed")


class Floor(Xargs):
    """Only what the kernel does for a container."""

    def __init__(self, setup: Setup) -> None:
        super().__init__(setup)
        run(["cc", "-O2", "-o", str(setup.directory / "floor"), str(Path(__file__).with_name("bench_floor.c"))])

    def command(self, scripts: list[str], parallel: int) -> list[str]:
        return [str(self.setup.directory / "floor"), tempfile.mkdtemp(dir=self.setup.directory), str(parallel), *scripts]


class Crun(Xargs):
    """crun's default container, which has no seccomp filter, on the host's /usr and network."""

    def __init__(self, setup: Setup) -> None:
        super().__init__(setup)
        run(["crun", "spec", f"--bundle={setup.directory}"])
        self.config = json.loads((setup.directory / "config.json").read_text())
        self.config["linux"]["namespaces"].remove({"type": "network"})
        self.config["mounts"].append({"destination": "/usr", "source": "/usr", "type": "bind", "options": ["rbind", "ro"]})
        (setup.directory / "rootfs").mkdir()
        for name in ["bin", "lib", "lib64"]:
            (setup.directory / "rootfs" / name).symlink_to(f"usr/{name}")

    def command(self, scripts: list[str], parallel: int) -> list[str]:
        bundle, names = self.setup.directory, [f"bench-{os.getpid()}-{index}" for index in range(len(scripts))]
        for name, script in zip(names, scripts):
            self.config["process"].update(terminal=False, args=["bash", "-c", script])
            (bundle / name).write_text(json.dumps(self.config))
        # crun refuses a host that has both versions of cgroups, so there it sees only version 1, and creates no cgroup.
        hybrid = Path("/sys/fs/cgroup/unified")
        view = ["unshare", "--mount", "sh", "-ec", f'umount {hybrid}; exec "$@"', "sh"] if hybrid.is_mount() else []
        crun = ["crun", f"--cgroup-manager={'disabled' if view else 'cgroupfs'}", "run"]
        return [*view, *self.for_each(names, parallel), *crun, f"--bundle={bundle}", f"--config={bundle}/WORD", "WORD"]


SYSTEMS: dict[str, Callable[[Setup], System]] = {
    "raftsman": Raftsman,
    "job-run": JobRun,
    "image": lambda setup: with_image(setup, has_network=False),
    "pod-network": lambda setup: with_image(setup, has_network=True),
    "slurm": Slurm,
    "hyperqueue": HyperQueue,
    "crun": Crun,
    "floor": Floor,
    "xargs": Xargs,
}


@contextmanager
def tasks_of(system: System, count: int) -> Iterator[tuple[str, list[float]]]:
    """Yields the script of a task. After the block has submitted `count` of them, the list has their times since its start."""
    with socket.socket(type=socket.SOCK_DGRAM) as receiver:
        receiver.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 64 << 20)
        receiver.bind((ADDRESS, 0))
        receiver.settimeout(TIMEOUT)
        times: list[float] = []
        numbers = []
        start = time.monotonic()
        yield f"echo INDEX >/dev/udp/{ADDRESS}/{receiver.getsockname()[1]}", times
        try:
            while len(times) < count:
                numbers.append(int(receiver.recv(32)))
                times.append(time.monotonic() - start)
        except TimeoutError:
            sys.exit(f"only {len(times)} of {count} tasks ran")
        system.finish()
        receiver.setblocking(False)
        try:
            numbers.append(int(receiver.recv(32)))
        except BlockingIOError:
            pass
        if sorted(numbers) != list(range(count)):
            sys.exit("a task ran more than once")


def measure(system: System, tasks: int, length: int) -> tuple[float, float, float]:
    """Returns the tasks per second, the milliseconds until a single task runs, and those of one step in a chain."""
    singles = []
    for _ in range(4):
        with tasks_of(system, 1) as (script, times):
            system.chain([script.replace("INDEX", "0")])
        singles.append(times[0])
    with tasks_of(system, length + 1) as (script, steps):
        first, *others = [script.replace("INDEX", str(step)) for step in range(length + 1)]
        system.chain([f"sleep {CHAIN_DELAY}; {first}", *others])
    with tasks_of(system, tasks) as (script, times):
        system.array(script, tasks)
    # The first single task is a warm-up.
    return tasks / times[-1], 1000 * statistics.median(singles[1:]), 1000 * (steps[-1] - steps[0]) / length


def spread(values: list[float]) -> str:
    return f"{statistics.median(values):.0f} ({min(values):.0f}-{max(values):.0f})"


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("raftsman", help="the executable")
    parser.add_argument("--slurm", type=Path, help="the directory with Slurm's unpacked Debian packages")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS))
    parser.add_argument("--tasks", type=positive, default=1000, help="tasks in the array (default: 1000)")
    parser.add_argument("--parallel", type=positive, default=100, help="how many of them run at once (default: 100)")
    parser.add_argument("--steps", type=positive, default=10, help="dependencies in the chain (default: 10)")
    parser.add_argument("--rounds", type=positive, default=3, help="runs of each system, in turn (default: 3)")
    options = parser.parse_args()
    if "peer0" not in dict(socket.if_nameindex()).values():
        sys.exit("this script needs the network namespace of netns.sh: run it through bench_processes.sh")
    # Without a second address, Slurm resolves no names.
    run(["ip", "address", "replace", "127.0.0.2/8", "dev", "lo"])
    # HyperQueue's client would draw a progress bar.
    os.environ["TQDM_DISABLE"] = "1"

    results: dict[str, list[tuple[float, float, float]]] = {name: [] for name in options.systems}
    for _ in range(options.rounds):
        for name, figures in results.items():
            with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
                figures.append(measure(SYSTEMS[name](Setup(options, Path(directory), stack)), options.tasks, options.steps))
    print(f"{options.tasks} tasks, {options.parallel} at once; median and range of {options.rounds} runs")
    for name, figures in results.items():
        rate, single, step = (spread(list(column)) for column in zip(*figures))
        print(f"{name}: {rate} tasks/s; one task on an idle system {single} ms; one step in a chain {step} ms")
    if "raftsman" in results and "hyperqueue" in results:
        shares = [100 * ours[0] / theirs[0] for ours, theirs in zip(results["raftsman"], results["hyperqueue"])]
        print(f"Raftsman runs at {spread(shares)} % of HyperQueue's rate")


if __name__ == "__main__":
    main()
