"""Sets the title that `ps` shows for a forked process, instead of its parent's command line."""

import ctypes
import os
from functools import cache
from pathlib import Path

from pybernetes.formats import proc_files

from . import IS_LINUX
from .libc import libc
from .prctl import set_name
from .process_table import CUT_OFF


def set_process_title(name: str, command: str) -> None:
    """Show `command` as the command line, and `name` as the short name.

    /proc/PID/cmdline reads the argument memory. If its last byte is not zero, it continues into the
    environment's, but only up to one page in all. Source: Linux fs/proc/base.c, get_mm_cmdline.
    A longer title is truncated. The command line stays as it is if that memory cannot be found.
    """
    if not IS_LINUX:  # on macOS, `forks.run_as` sets the title
        return
    # The title may overwrite the original environment, which OpenSSL and child processes still
    # read. putenv moves each variable to a copy.
    for variable, value in os.environb.items():
        if variable:  # exec allows an empty name, and putenv does not
            os.putenv(variable, value)
    set_name(name)
    if (memory := _argument_memory()) is None:
        return
    start, args_end, env_end = memory
    readable_end = max(args_end, start + os.sysconf("SC_PAGE_SIZE"))
    room = min(env_end, readable_end) - start - 1  # without the final zero byte
    text = os.fsencode(command)
    if len(text) > room:
        text = text[: room - len(CUT_OFF)] + CUT_OFF.encode()
    # A short title is padded with zeros, to erase the rest of the old arguments.
    size = max(len(text) + 1, args_end - start)
    ctypes.memmove(start, text.ljust(size, b"\0"), size)


@cache
def _argument_memory() -> tuple[int, int, int] | None:
    """Return where the arguments start and end, and where the environment ends; None if unknown.

    The result is cached, and forks inherit it. It could be wrong if it were computed again, because
    a title changes the length of /proc/self/cmdline.
    """
    stat = proc_files.parse_stat(os.fsdecode(_read("stat")))
    if stat is None:
        return None
    start = stat.arguments_start
    args_end = stat.arguments_end
    env_end = stat.environment_end
    if not start:  # gVisor reports zeros; the C library points to the first argument
        start = ctypes.c_size_t.in_dll(libc, "program_invocation_name").value
        args_end = start + len(_read("cmdline"))
        env_end = args_end + len(_read("environ"))
    # The addresses are trusted only if they are on the stack, since they will be written to.
    for line in _read("maps").split(b"\n"):
        if line.endswith(b" [stack]"):
            low, high = (int(address, 16) for address in line.split()[0].split(b"-"))
            if low <= start < args_end <= env_end <= high:
                return start, args_end, env_end
    return None


def _read(name: str) -> bytes:
    return Path("/proc/self", name).read_bytes()
