"""The shim's entry point: `serve ROOT`, from which all other shim processes are forked."""

import os
import sys

sys.path.append(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from shim.system import MS_RDONLY, StartError, copy_mount  # type: ignore[import-not-found]


def protect() -> None:
    """Begin anew from a copy of our interpreter that nobody can write.

    Programs in containers find it as /proc/self/exe when a command begins there, and root of a
    container could change the machine's own.
    """
    if os.statvfs("/proc/self/exe").f_flag & MS_RDONLY:
        return
    try:
        copy = copy_mount(os.path.realpath("/proc/self/exe"), MS_RDONLY, deep=False)
    except StartError:  # who may not mount has no root's files to lose
        return
    os.execv(f"/proc/self/fd/{copy}", sys.orig_argv)


if __name__ == "__main__":
    protect()
    from shim.server import serve  # type: ignore[import-not-found]

    sys.exit(serve())
