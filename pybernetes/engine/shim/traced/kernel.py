"""What differs between processors: system call numbers and registers. Also the seccomp filter.

Source: Linux, arch/x86/entry/syscalls/syscall_64.tbl, include/uapi/asm-generic/unistd.h, and each
architecture's struct user_regs_struct and struct stat.
"""

import errno
import os
import struct
from collections.abc import Iterable
from socket import SO_PEERCRED
from typing import NamedTuple

X86_64 = """
open 2 stat 4 fstat 5 lstat 6 mmap 9 access 21 socket 41 connect 42 sendto 44 recvfrom 45 sendmsg 46
recvmsg 47 bind 49 getsockname 51 getpeername 52 getsockopt 55 clone 56 execve 59 kill 62 uname 63
truncate 76 getcwd 79 chdir 80 fchdir 81 rename 82 mkdir 83 rmdir 84 creat 85 link 86 unlink 87
symlink 88 readlink 89 chmod 90 fchmod 91 chown 92 fchown 93 lchown 94 ptrace 101 getuid 102
getgid 104 setuid 105 setgid 106 geteuid 107 getegid 108 setreuid 113 setregid 114 getgroups 115
setgroups 116 setresuid 117 getresuid 118 setresgid 119 getresgid 120 setfsuid 122 setfsgid 123
capget 125 capset 126 utime 132 mknod 133 statfs 137 prctl 157 chroot 161 setxattr 188 lsetxattr 189
fsetxattr 190 getxattr 191 lgetxattr 192 fgetxattr 193 listxattr 194 llistxattr 195 flistxattr 196
removexattr 197 lremovexattr 198 fremovexattr 199 utimes 235 inotify_add_watch 254 openat 257
mkdirat 258 mknodat 259 fchownat 260 futimesat 261 newfstatat 262 unlinkat 263 renameat 264
linkat 265 symlinkat 266 readlinkat 267 fchmodat 268 faccessat 269 utimensat 280 recvmmsg 299
name_to_handle_at 303 sendmmsg 307 renameat2 316 execveat 322 statx 332
"""
AARCH64 = """
setxattr 5 lsetxattr 6 fsetxattr 7 getxattr 8 lgetxattr 9 fgetxattr 10 listxattr 11 llistxattr 12
flistxattr 13 removexattr 14 lremovexattr 15 fremovexattr 16 getcwd 17 inotify_add_watch 27
mknodat 33 mkdirat 34 unlinkat 35 symlinkat 36 linkat 37 renameat 38 statfs 43 truncate 45
faccessat 48 chdir 49 fchdir 50 chroot 51 fchmod 52 fchmodat 53 fchownat 54 fchown 55 openat 56
readlinkat 78 newfstatat 79 fstat 80 utimensat 88 capget 90 capset 91 ptrace 117 kill 129
setregid 143 setgid 144 setreuid 145 setuid 146 setresuid 147 getresuid 148 setresgid 149
getresgid 150 setfsuid 151 setfsgid 152 getgroups 158 setgroups 159 uname 160 prctl 167 getuid 174
geteuid 175 getgid 176 getegid 177 socket 198 bind 200 connect 203 getsockname 204 getpeername 205
sendto 206 recvfrom 207 getsockopt 209 sendmsg 211 recvmsg 212 clone 220 execve 221 mmap 222
recvmmsg 243 name_to_handle_at 264 sendmmsg 269 renameat2 276 execveat 281 statx 291
"""
COMMON = "io_uring_setup 425 open_tree 428 clone3 435 openat2 437 faccessat2 439 fchmodat2 452"
MISSING = ("clone3", "io_uring_setup", "name_to_handle_at", "open_tree", "openat2")
"""Calls that fail as on an older kernel, for which programs have a fallback. So do newer ones."""
LOAD, IF_EQUAL, IF_GREATER, RETURN = 0x20, 0x15, 0x25, 0x06
ALLOW, TRACE, FAIL = 0x7FFF0000, 0x7FF00000, 0x00050000 | errno.ENOSYS
NUMBER_AT, ARCHITECTURE_AT, THIRD_ARGUMENT_AT, SIXTH_ARGUMENT_AT = 0, 4, 32, 56
"""Offsets in struct seccomp_data."""
NETLINK_AUDIT = 9
ONLY_WITH_THIRD_ARGUMENT = {"getsockopt": SO_PEERCRED, "socket": NETLINK_AUDIT}


class Layout(NamedTuple):
    """The size of struct stat or struct statx, and the offsets of some fields."""

    size: int
    links: int
    mode: int
    owner: int
    mtime: int = 88
    ctime: int = 104


STATX = Layout(256, 16, 28, 20, 112, 96)


class Processor(NamedTuple):
    """An architecture. Registers are indices into its general registers."""

    audit_id: int
    numbers: dict[str, int]
    register_count: int
    arguments: tuple[int, ...]
    number: int
    result: int
    program_counter: int
    call_bytes: int
    """The length of the instruction that makes a system call."""
    stat: Layout


def _numbers(text: str) -> dict[str, int]:
    words = f"{text} {COMMON}".split()
    return dict(zip(words[::2], map(int, words[1::2]), strict=True))


PROCESSORS = {
    "x86_64": Processor(
        0xC000003E,
        _numbers(X86_64),
        27,
        (14, 13, 12, 7, 9, 8),
        15,
        10,
        16,
        2,
        Layout(144, 16, 24, 28),
    ),
    "aarch64": Processor(
        0xC00000B7, _numbers(AARCH64), 34, (0, 1, 2, 3, 4, 5), 8, 0, 32, 4, Layout(128, 20, 16, 24)
    ),
}
MACHINE = os.uname().machine
CPU = PROCESSORS.get(MACHINE, PROCESSORS["x86_64"])
"""This machine's processor; `tracer.is_allowed` refuses an unknown one."""


def seccomp_filter(traced: Iterable[int]) -> bytes:
    """Return the BPF program that stops a thread at these calls."""
    fail, allow = (RETURN, 0, 0, FAIL), (RETURN, 0, 0, ALLOW)
    steps = [(LOAD, 0, 0, ARCHITECTURE_AT), (IF_EQUAL, 1, 0, CPU.audit_id), fail]
    steps += [(LOAD, 0, 0, NUMBER_AT), (IF_GREATER, 0, 1, max(CPU.numbers.values())), fail]
    for name in MISSING:
        steps += [(IF_EQUAL, 0, 1, CPU.numbers[name]), fail]
    for number in traced:
        action = [(RETURN, 0, 0, TRACE)]
        if number in (CPU.numbers["sendto"], CPU.numbers["recvfrom"]):  # not as `send` and `recv`
            action = [(LOAD, 0, 0, SIXTH_ARGUMENT_AT), (IF_EQUAL, 0, 1, 0), allow, *action]
        for name, value in ONLY_WITH_THIRD_ARGUMENT.items():
            if number == CPU.numbers[name]:
                action[:0] = [(LOAD, 0, 0, THIRD_ARGUMENT_AT), (IF_EQUAL, 1, 0, value), allow]
        steps += [(IF_EQUAL, 0, len(action), number), *action]
    return b"".join(struct.pack("HBBI", *each) for each in (*steps, allow))
