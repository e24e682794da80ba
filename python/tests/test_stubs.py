"""Generated gRPC stubs share the name `raftsman` with this package."""

import shutil
import subprocess
import sys
from pathlib import Path

import grpc_guide
import pytest
from raftsman._payload import library


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("stubs")
    (directory / "project").mkdir()
    grpc_guide.generate_stubs(directory / "project")
    shutil.copytree(grpc_guide.TOP / "python/raftsman", directory / "site-packages/raftsman")
    (directory / "task.zip").write_bytes(library())
    return directory


@pytest.mark.parametrize(
    "path",
    [
        ["project", "site-packages"],
        ["site-packages", "project"],
        # An executor's task gets the package in an archive.
        ["project", "task.zip/fallback"],
    ],
    ids=":".join,
)
def test_the_stubs_import_beside_the_package(directory: Path, path: list[str]) -> None:
    code = """
import sys
sys.path[:0] = sys.argv[1:]
from raftsman.v1 import job_pb2, job_pb2_grpc
from raftsman import Executor
print(job_pb2.JobFollowRequest(name="a").name, Executor.__name__)
"""
    command = [sys.executable, "-I", "-c", code, *(str(directory / entry) for entry in path)]
    assert subprocess.check_output(command, text=True) == "a Executor\n"
