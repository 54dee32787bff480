"""Loads seccomp filters, which are `classic_bpf`. Source: seccomp(2)."""

import ctypes
import os

from . import classic_bpf
from .libc import checked, libc

# Offsets in struct seccomp_data
NUMBER_OFFSET = 0
ARCHITECTURE_OFFSET = 4
ARGUMENTS_OFFSET = 16

SECCOMP_SET_MODE_FILTER = 1
SYS_SECCOMP = {"x86_64": 317, "aarch64": 277, "riscv64": 277, "ppc64le": 358, "s390x": 348}


def load(code: bytes, flags: int = 0) -> None:
    """Install a filter with seccomp(2), because prctl(2) takes no flags. Raises OSError."""
    program = ctypes.byref(classic_bpf.program(code))
    number = SYS_SECCOMP[os.uname().machine]
    checked(libc.syscall(number, SECCOMP_SET_MODE_FILTER, flags, program), "seccomp")
