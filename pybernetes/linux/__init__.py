"""System calls: processes, namespaces, mounts, files, memory and netlink.

What a cluster with fake pods needs also works on macOS. The differences are in this package.
The modules that the engine's shim and unpacker use need only a little of the standard library.
"""

import os
import sys

IS_LINUX = sys.platform == "linux"


def is_gvisor() -> bool:
    """Return whether this process runs in a gVisor sandbox, whose kernel is called the Sentry."""
    return os.path.exists("/proc/sentry-meminfo")
