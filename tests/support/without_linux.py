"""Runs a module as on macOS: `python -m tests.support.without_linux MODULE [ARGUMENTS]`.

`sys.platform` is "darwin", Linux-only names of the standard library are missing, and so are /proc
and /sys for Python code. C libraries and child processes are not affected.
"""

import errno
import os
import runpy
import select
import signal
import socket
import sys
import sysconfig
from collections.abc import Callable
from importlib import import_module
from typing import Any

LINUX_ONLY = {
    os: (
        *("CLONE_", "O_PATH", "O_TMPFILE", "P_PIDFD", "eventfd", "fdatasync", "getxattr"),
        *("memfd_create", "pidfd_open", "pipe2", "posix_fallocate", "sched_getaffinity", "setns"),
        *("setxattr", "splice", "unshare"),
    ),
    select: ("EPOLL", "epoll"),
    signal: ("SIGPWR", "SIGRTM", "pidfd_send_signal"),
    socket: (
        *("AF_NETLINK", "AF_PACKET", "MSG_MORE", "NETLINK_", "SOCK_CLOEXEC", "SOCK_NONBLOCK"),
        *("SO_MARK", "SO_PEERCRED", "TCP_CORK", "TCP_KEEPIDLE", "TCP_QUICKACK", "TCP_USER_TIMEOUT"),
    ),
}
"""The name prefixes to remove, by module."""


def _refuse_linux_paths(path: object) -> None:
    if isinstance(path, str | os.PathLike) and f"{path}/".startswith(("/proc/", "/sys/")):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event in ("open", "os.listdir", "os.scandir"):
        _refuse_linux_paths(arguments[0])
    elif event == "ctypes.dlsym" and arguments[1] in ("memfd_create", "prctl", "syscall"):
        raise AttributeError(f"symbol not found: {arguments[1]}")


def _guarded(function: Callable[..., Any]) -> Any:
    def call(path: object, *arguments: Any, **options: Any) -> Any:
        _refuse_linux_paths(path)
        return function(path, *arguments, **options)

    return call


def _main() -> None:
    # import these first, or they would load real macOS components
    for name in ("shutil", "urllib.request", "uuid"):
        import_module(name)
    sysconfig.get_config_vars()
    for module, prefixes in LINUX_ONLY.items():
        for name in [each for each in vars(module) if each.startswith(prefixes)]:
            delattr(module, name)
    vars(import_module("tempfile"))["_O_TMPFILE_WORKS"] = False
    vars(os)["process_cpu_count"] = os.cpu_count  # from Python 3.13 on, it uses sched_getaffinity
    os.stat, os.readlink = _guarded(os.stat), _guarded(os.readlink)
    sys.addaudithook(_audit)
    sys.platform = "darwin"
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    _main()
