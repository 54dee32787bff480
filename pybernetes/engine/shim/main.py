"""The shim's entry point: `serve ROOT`, from which all other shim processes are forked."""

import os
import sys

sys.path.append(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from shim.system import MS_RDONLY, StartError, copy_mount  # type: ignore[import-not-found]


def protect() -> None:
    """Re-exec from a read-only mount of the interpreter.

    During an exec, container processes can reach it through /proc/PID/exe, and root in a container
    could otherwise overwrite the host's binary.
    """
    if os.statvfs("/proc/self/exe").f_flag & MS_RDONLY:
        return
    try:
        copy = copy_mount(os.path.realpath("/proc/self/exe"), MS_RDONLY, deep=False)
    except StartError:  # without the right to mount, root's files are not at risk
        return
    os.execv(f"/proc/self/fd/{copy}", sys.orig_argv)


if __name__ == "__main__":
    protect()
    from shim.server import serve  # type: ignore[import-not-found]

    sys.exit(serve())
