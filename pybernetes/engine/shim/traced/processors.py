"""What differs between processors: call numbers, registers and the layout of struct stat.

Source: Linux, each architecture's struct user_regs_struct and struct stat.
"""

import os
from typing import NamedTuple

from . import call_numbers


class StatLayout(NamedTuple):
    """The size of struct stat or struct statx, and the offsets of some fields, in bytes."""

    size: int
    link_count: int
    mode: int
    owner: int
    """The UID, which the GID follows."""
    mtime: int
    ctime: int


class Processor(NamedTuple):
    """An architecture. A register is an index into its struct user_regs_struct."""

    audit_id: int
    """The constant AUDIT_ARCH_*, by which seccomp names the architecture."""
    numbers: dict[str, int]
    """The number of each system call, by its name."""
    register_count: int
    argument_registers: tuple[int, ...]
    number_register: int
    result_register: int
    program_counter: int
    call_instruction_bytes: int
    stat_layout: StatLayout


PROCESSORS = {
    "x86_64": Processor(
        audit_id=0xC000003E,
        numbers=call_numbers.X86_64 | call_numbers.UNIFIED,
        register_count=27,
        argument_registers=(14, 13, 12, 7, 9, 8),  # rdi, rsi, rdx, r10, r8, r9
        number_register=15,  # orig_rax
        result_register=10,  # rax
        program_counter=16,
        call_instruction_bytes=2,
        stat_layout=StatLayout(size=144, link_count=16, mode=24, owner=28, mtime=88, ctime=104),
    ),
    "aarch64": Processor(
        audit_id=0xC00000B7,
        numbers=call_numbers.AARCH64 | call_numbers.UNIFIED,
        register_count=34,
        argument_registers=(0, 1, 2, 3, 4, 5),
        number_register=8,
        result_register=0,
        program_counter=32,
        call_instruction_bytes=4,
        stat_layout=StatLayout(size=128, link_count=20, mode=16, owner=24, mtime=88, ctime=104),
    ),
}
STATX_LAYOUT = StatLayout(size=256, link_count=16, mode=28, owner=20, mtime=112, ctime=96)
WORD_BYTES = 8
MACHINE = os.uname().machine
CPU = PROCESSORS.get(MACHINE, PROCESSORS["x86_64"])
"""This machine's processor. `tracer.is_allowed` refuses an unknown one."""
