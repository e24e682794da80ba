"""Runs Python functions on a Raftsman cluster, through the interface of `concurrent.futures`."""

from ._batch import Future
from ._errors import ClusterError, RemoteError, TaskFailed
from ._executable import find_executable
from ._executor import Executor
from ._options import Options

__all__ = ["ClusterError", "Executor", "Future", "Options", "RemoteError", "TaskFailed", "find_executable"]
