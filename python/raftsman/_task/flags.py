"""The memory that the supervisor shares with the child that runs the calls."""

import mmap

# The number of the signal that told the task to stop. The supervisor sets it before it forwards the signal.
STOP_SIGNAL = 0
# The child is recording the outcome of a call, which a signal would lose. It checks STOP_SIGNAL afterwards.
RECORDING = 1
# The child has ended its last call.
EXITING = 2


def create() -> mmap.mmap:
    return mmap.mmap(-1, 3)
