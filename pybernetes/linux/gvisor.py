"""Detects gVisor, whose root has all capabilities but cannot set up pod networks or mounts."""

import os


def is_gvisor() -> bool:
    """Return whether this process runs in a gVisor sandbox, whose kernel is called the Sentry."""
    return os.path.exists("/proc/sentry-meminfo")
