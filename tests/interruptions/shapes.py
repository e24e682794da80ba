"""The shapes of work: how each is submitted, and where its results appear."""

import json
import logging
import os
import subprocess
import sys
from dataclasses import asdict, replace
from pathlib import Path

import program
import results
from cluster import TIMEOUT, Cluster, require
from program import Settings
from results import Files
from volume import MOUNT, Volume

HERE = Path(__file__).resolve().parent
UPLOADS = [f"{HERE / name}:{name}" for name in ("program.py", "volume.py")]
PYTHON = os.path.realpath(sys.executable)
JOB = "train"


class Task:
    """One task, and the base of the other shapes. Each task needs the GPU of one node."""

    tasks = 1
    gang = False
    only_rank_0_saves = False
    flags: tuple[str, ...] = ()

    def __init__(self, cluster: Cluster, volume: Volume, way: str, gates: list[int]):
        self.cluster = cluster
        self.settings = Settings(way, gates, self.gang, self.only_rank_0_saves)
        self.common_flags = ["--gpus=1", f"--volume={volume.directory}:{MOUNT}"]
        self.retry_suffix = ""
        self.checkpoint_flags = ["--checkpoint=state/"]

    @property
    def job(self) -> str:
        return JOB + self.retry_suffix

    def submit(self, flags: list[str]) -> None:
        own_flags = [*self.common_flags, *self.flags, *self.checkpoint_flags, "--collect=results/"]
        own_flags += [f"--upload={upload}" for upload in UPLOADS]
        self.cluster.submit(JOB, own_flags + flags, [PYTHON, "-B", "program.py", json.dumps(asdict(self.settings))])

    def retry(self, *flags: str) -> None:
        self.cluster.cli("job", "retry", JOB, *flags)
        self.retry_suffix = "-r1"

    def problems(self, expected: Files) -> list[str]:
        """Compares the results of the complete Job."""
        return results.differences(results.download(self.cluster, JOB), expected)

    def undisturbed_results(self) -> Files:
        """Runs the program on the host, and returns its files as `job download` would name them."""
        root = self.cluster.directory / "undisturbed"
        volume = Volume(root)
        settings = replace(self.settings, gates=[], volume=str(volume.directory))
        command = [PYTHON, "-B", HERE / "program.py", json.dumps(asdict(settings))]
        processes = []
        for task in range(self.tasks):
            (root / str(task)).mkdir()
            processes.append(subprocess.Popen(command, cwd=root / str(task), env={**os.environ, "TASK": str(task)}))
        require(all(process.wait(TIMEOUT) == 0 for process in processes), "the undisturbed run failed")
        files = {}
        for task in range(self.tasks):
            prefix = f"{task}/results" if self.tasks > 1 else "results"
            files |= {f"{prefix}/{name}": content for name, content in results.read_tree(root / str(task) / "results").items()}
        return files


class Sweep(Task):
    tasks = 2
    flags = ("--each=TASK=0,1",)


class Gang(Task):
    tasks = 2
    gang = True
    flags = ("--array=2", "--gang")


class GangWithOneSaver(Gang):
    only_rank_0_saves = True


class Pipeline(Task):
    """One task, and a dependent that collects a copy of its inputs."""

    def submit(self, flags: list[str]) -> None:
        super().submit(flags)
        self.cluster.submit("report", [f"--after={JOB}", "--collect=results/"], ["cp", "-R", f"/inputs/{JOB}/results/.", "results/"])

    def problems(self, expected: Files) -> list[str]:
        self.cluster.wait_until_complete("report" + self.retry_suffix)
        copied = results.differences(results.download(self.cluster, "report"), expected)
        return super().problems(expected) + [f"in the dependent, {problem}" for problem in copied]


class Map(Task):
    """The executor's `map`, with a task for each call."""

    tasks = 2

    def submit(self, flags: list[str]) -> None:
        sys.path.insert(0, str(HERE.parents[1] / "python"))
        os.environ["RAFTSMAN_EXECUTABLE"] = str(self.cluster.binary)
        import raftsman

        logging.getLogger("raftsman").setLevel(logging.ERROR)
        # The tasks must run this version of Python.
        path = f"{Path(sys.executable).parent}:/usr/bin:/bin"
        self.executor = raftsman.Executor(
            image="host", upload=UPLOADS, collect="results/", env={"PATH": path}, progress=False, flags=self.common_flags + flags
        )
        self.values = self.executor.map(program.call, [self.settings] * self.tasks, range(self.tasks), chunksize=1, name=JOB)

    def retry(self, *flags: str) -> None:
        super().retry(*flags)
        self.values = (future.result(TIMEOUT) for future in self.executor.attach(JOB))

    def problems(self, expected: Files) -> list[str]:
        values = list(self.values)
        checksums = [expected[f"{task}/results/final"].decode() for task in range(self.tasks)]
        wrong_values = [f"the calls returned {values}, expected {checksums}"] if values != checksums else []
        return wrong_values + super().problems(expected)


SHAPES = {"task": Task, "sweep": Sweep, "gang": Gang, "gang-rank0": GangWithOneSaver, "map": Map, "pipeline": Pipeline}
