"""The directory in which a call saves its state."""

import atexit
import functools
import os
import shutil
import tempfile
import threading
from pathlib import Path

from ._task import frames, progress

LOCAL_LOCK = threading.Lock()


def checkpoint_dir() -> Path:
    """Returns the running call's own directory, which survives interruptions and retries.

    Outside a task, it is a temporary directory that lasts as long as this process.
    """
    if frames.LIMITS in os.environ:
        raise RuntimeError("warm workers store no checkpoints; give the map a name=, or leave out max_workers=")
    if checkpoint := os.environ.get(progress.CHECKPOINT):
        directory = Path(progress.running_call_directory(checkpoint))
    else:
        with LOCAL_LOCK:
            directory = local_directory()
    directory.mkdir(exist_ok=True)
    return directory


@functools.cache
def local_directory() -> Path:
    directory = Path(tempfile.mkdtemp(prefix="raftsman-checkpoint-"))
    owner = os.getpid()

    @atexit.register
    def remove() -> None:
        # A forked process inherits this handler.
        if os.getpid() == owner:
            shutil.rmtree(directory, ignore_errors=True)

    return directory
