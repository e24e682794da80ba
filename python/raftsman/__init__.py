"""Runs Python functions on a Raftsman cluster, through the interface of `concurrent.futures`."""

import pkgutil

from ._checkpoint import checkpoint_dir
from ._errors import ClusterError, JobNotFound, RemoteError, TaskFailed
from ._executable import find_executable
from ._executor import Executor
from ._future import Future
from ._handle import Futures
from ._options import Options

__all__ = [
    "ClusterError",
    "Executor",
    "Future",
    "Futures",
    "JobNotFound",
    "Options",
    "RemoteError",
    "TaskFailed",
    "checkpoint_dir",
    "find_executable",
]

# protoc writes gRPC stubs to `raftsman/v1` in the user's project. Without this, Python would look for them only here.
__path__ = pkgutil.extend_path(__path__, __name__)
