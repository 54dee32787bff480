"""The CPU time of this process and its descendants, including daemons such as a supervisor."""

import ctypes
import os
import platform
import struct
import sys
from collections.abc import Callable

PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
SOFTWARE_EVENT = 1
TASK_CLOCK = 1
INHERIT, EXCLUDE_KERNEL = 1 << 1, 1 << 5
"""Users other than root must exclude the kernel, but the task clock counts its time anyway."""
ATTRIBUTES_BYTES = 64
CLOSE_ON_EXEC = 8


def start_cpu_clock() -> Callable[[], float]:
    """Return a function that reads the CPU seconds of this process and those it starts from now.

    Where the kernel refuses a performance counter, only children that were waited for count.
    """
    if sys.platform == "linux" and (number := PERF_EVENT_OPEN.get(platform.machine())):
        attributes = struct.pack(
            "IIQ24xQ16x", SOFTWARE_EVENT, ATTRIBUTES_BYTES, TASK_CLOCK, INHERIT | EXCLUDE_KERNEL
        )
        counter = ctypes.CDLL(None).syscall(number, attributes, 0, -1, -1, CLOSE_ON_EXEC)
        if counter >= 0:
            return lambda: int.from_bytes(os.read(counter, 8), sys.byteorder) / 1e9
    return lambda: sum(os.times()[:4])
