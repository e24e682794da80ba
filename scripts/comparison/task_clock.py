"""Counts the CPU time of a tree of processes, with the kernel's software event `task-clock`.

The usual sources miss most of a container's cost. The fork server ignores SIGCHLD, so the time of its shims is added to no parent's,
and containers leave the agent's cgroup.
"""
import ctypes
import os
import platform
import struct
import sys

PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
PERF_TYPE_SOFTWARE = 1
PERF_COUNT_SW_TASK_CLOCK = 1
PERF_ATTR_SIZE_VER0 = 64
PERF_ATTR_INHERIT = 1 << 1
PERF_FLAG_FD_CLOEXEC = 1 << 3


class TaskClock:
    """Counts the calling thread and all that it starts from now on, whether they still run or have exited. Needs root."""

    def __init__(self) -> None:
        call = PERF_EVENT_OPEN.get(platform.machine())
        if call is None:
            sys.exit(f"cannot count CPU time on {platform.machine()}")
        # The fields of perf_event_attr: type, size, config, sample_period, sample_type, read_format and the flags.
        fields = struct.pack("IIQQQQQ", PERF_TYPE_SOFTWARE, PERF_ATTR_SIZE_VER0, PERF_COUNT_SW_TASK_CLOCK, 0, 0, 0, PERF_ATTR_INHERIT)
        attributes = ctypes.create_string_buffer(fields, PERF_ATTR_SIZE_VER0)
        this_thread = 0
        any_cpu = -1
        no_group = -1
        arguments = map(ctypes.c_long, [this_thread, any_cpu, no_group, PERF_FLAG_FD_CLOEXEC])
        self.descriptor: int = ctypes.CDLL(None, use_errno=True).syscall(ctypes.c_long(call), attributes, *arguments)
        if self.descriptor < 0:
            sys.exit(f"cannot count CPU time: perf_event_open: {os.strerror(ctypes.get_errno())}")

    def seconds(self) -> float:
        return int.from_bytes(os.read(self.descriptor, 8), sys.byteorder) / 1e9
