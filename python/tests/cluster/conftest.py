"""These tests need a cluster with `--image-root '*=/'`, and the variables that projects/executor.rs sets."""

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest
from raftsman import Executor


class Cluster:
    def __init__(self, directory, monkeypatch):
        self.directory, self.monkeypatch, self.executors = directory, monkeypatch, []
        self.executable, self.namespace = os.environ["RAFTSMAN_EXECUTABLE"], os.environ["TEST_NAMESPACE"]
        self.options = {
            "image": "host",
            "kubeconfig": os.environ["KUBECONFIG"],
            "namespace": self.namespace,
            "env": {"PATH": f"{Path(sys.executable).resolve().parent}:/usr/bin:/bin"},
            "volume": str(directory),
        }

    def executor(self, **options):
        self.executors.append(Executor(**{**self.options, **options}))
        return self.executors[-1]

    def run(self, *args):
        return subprocess.check_output([self.executable, *args, "-n", self.namespace], text=True)

    def intercept(self, verb, script):
        """Later executors run this shell code before `job VERB`. `once` succeeds only the first time."""
        source, wrapper = self.directory / "wrapper.sh", self.directory / "wrapper"
        functions = f'real={self.executable}\nonce() {{ mkdir "$0.once" 2>/dev/null; }}'
        source.write_text(f'#!/bin/sh\n{functions}\nif [ "$2" = {verb} ]; then {script}; fi\nexec "$real" "$@"\n')
        # A child of an executor's thread could inherit our descriptor, which would make the file busy.
        subprocess.run(["install", source, wrapper], check=True)
        self.monkeypatch.setenv("RAFTSMAN_EXECUTABLE", str(wrapper))

    @staticmethod
    def until(condition):
        while not condition():
            time.sleep(0.05)


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[2]))
    yield (cluster := Cluster(tmp_path, monkeypatch))
    for executor in cluster.executors:
        executor.shutdown(cancel_futures=True)


@pytest.fixture
def pool(cluster):
    return cluster.executor()


@pytest.fixture
def count(tmp_path):
    """A function for tasks, which returns how often it has been called with that key."""
    directory = str(tmp_path)

    def count(key):
        with open(f"{directory}/count-{key}", "a") as file:
            file.write("x")
            return file.tell()

    return count
