"""The shim's entry point: `serve ROOT`, from which all other shim processes are forked.

`client.Engine` runs this file once, with `python -I -S`, as the fork server.
"""

import os
import sys

sys.path.append(os.path.abspath(f"{__file__}/../../../.."))  # a bare interpreter has no packages
from pybernetes.linux.mounting import MS, copy_mount


def protect_interpreter() -> None:
    """Re-exec from a read-only mount of the interpreter.

    During a `kubectl exec`, the container's processes can reach the interpreter through
    /proc/PID/exe. Root in a container could otherwise overwrite the host's binary.
    """
    if os.statvfs("/proc/self/exe").f_flag & MS.RDONLY:
        return
    try:
        mount_fd = copy_mount(os.path.realpath("/proc/self/exe"), MS.RDONLY, recursive=False)
    except OSError:  # without the right to mount, root's files are not at risk
        return
    os.execv(f"/proc/self/fd/{mount_fd}", sys.orig_argv)


if __name__ == "__main__":
    protect_interpreter()
    from pybernetes.engine.shim.server import serve

    serve()
