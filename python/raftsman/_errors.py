"""The exceptions that are not the function's own."""


class ClusterError(Exception):
    """The cluster rejected a request, could not be reached, or could not deliver a result."""

    __module__ = "raftsman"


class JobNotFound(ClusterError):
    """The cluster has responded that it has neither a Job of that name nor a record of one."""

    __module__ = "raftsman"


class TaskFailed(ClusterError):
    """A call neither returned nor raised. `reason` is a word such as `OOMKilled`, and `index` is the task's."""

    __module__ = "raftsman"

    def __init__(self, message: str, reason: str = "", job: str = "", index: int = 0) -> None:
        super().__init__(message)
        self.reason, self.job, self.index = reason, job, index


class RemoteError(Exception):
    """A call's result or exception could not be pickled on the node, or unpickled here."""

    __module__ = "raftsman"


class RemoteTraceback(Exception):
    """The `__cause__` of an exception that was raised on a node."""
