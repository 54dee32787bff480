"""PID 1 of a lab machine, run as a script in new namespaces. Its exit shuts the machine down.

It exits on EOF of stdin, which also occurs when the test process dies.
"""

import ctypes
import json
import os
import signal
import socket
import sys
from pathlib import Path

MS_BIND = 4096
MS_MOVE = 8192
MNT_DETACH = 2
CGROUPS = "/sys/fs/cgroup"

_libc = ctypes.CDLL(None, use_errno=True)


def _mount(source: str, target: str, kind: str = "", flags: int = 0, options: str = "") -> None:
    if not os.path.exists(target):
        os.makedirs(target)
    words = (os.fsencode(source), os.fsencode(target), kind.encode())
    if _libc.mount(*words, ctypes.c_ulong(flags), options.encode()) != 0:
        raise OSError(ctypes.get_errno(), f"cannot mount {source} on {target}")


def _replace_sys(cgroups: dict[str, str]) -> None:
    """Mount this network's /sys, with only the machine's part of each cgroup hierarchy."""
    for number, source in enumerate(cgroups.values()):
        _mount(source, f"/run/lab/{number}", flags=MS_BIND)
    if _libc.umount2(b"/sys", MNT_DETACH) != 0:
        raise OSError(ctypes.get_errno(), "cannot unmount /sys")
    _mount("sysfs", "/sys", "sysfs")
    if CGROUPS not in cgroups:
        _mount("tmpfs", CGROUPS, "tmpfs", options="mode=755")
    for number, target in enumerate(cgroups):
        _mount(f"/run/lab/{number}", target, flags=MS_MOVE)


def main() -> None:
    """Set up the machine, print its pid on the host, and wait."""
    settings = json.loads(sys.stdin.readline())
    host_pid = os.readlink("/proc/self")
    socket.sethostname(settings["hostname"])
    _mount("proc", "/proc", "proc")
    _mount("tmpfs", "/run", "tmpfs", options="mode=755")
    os.mkdir("/run/lab")
    _replace_sys(settings["cgroups"])
    for target, text in settings["files"].items():
        if os.path.exists(target):
            source = Path("/run/lab", Path(target).name)
            source.write_text(text)
            _mount(str(source), target, flags=MS_BIND)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel then reaps orphans
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    os.write(sys.stdout.fileno(), f"{host_pid}\n".encode())
    sys.stdin.read()


if __name__ == "__main__":
    main()
