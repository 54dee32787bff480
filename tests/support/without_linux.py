"""Runs a module as on macOS: `python -m tests.support.without_linux MODULE [ARGUMENTS]`.

In this process and in the Python processes below it:
- `sys.platform` is "darwin". Linux's own functions and constants, /proc and /sys are missing.
- Only 127.0.0.1 of 127/8 is local. There are no abstract or SOCK_SEQPACKET sockets, no socket path
  has more than 103 bytes, and only socket options that macOS has are accepted.
- The limit on descriptors starts at 256, and cannot exceed 10,240.
- Our code must not use `fsync`, which is not durable there, or resolve names in a fork.

C libraries, such as libuv, and psutil are not affected. File names stay case-sensitive.
On macOS itself, only the limit on descriptors is set.
"""

import errno
import fcntl
import os
import resource
import runpy
import select
import selectors
import signal
import socket
import subprocess
import sys
import sysconfig
import time
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn

LINUX_ONLY = {
    os: (
        "CLONE_",
        "EFD_",
        "O_PATH",
        "O_TMPFILE",
        "P_PIDFD",
        "SPLICE_",
        "copy_file_range",
        "eventfd",
        "fdatasync",
        "getrandom",
        "getres",
        "getxattr",
        "listxattr",
        "memfd_create",
        "pidfd_open",
        "pipe2",
        "posix_fadvise",
        "posix_fallocate",
        "removexattr",
        "setns",
        "sched_getaffinity",
        "sched_setaffinity",
        "setres",
        "setxattr",
        "splice",
        "unshare",
    ),
    fcntl: ("F_GETPIPE_SZ", "F_SETPIPE_SZ"),
    resource: ("prlimit",),
    select: ("EPOLL", "epoll"),
    signal: ("SIGPWR", "SIGRTM", "pidfd_send_signal", "sigtimedwait", "sigwaitinfo"),
    socket: (
        "AF_NETLINK",
        "AF_PACKET",
        "MSG_MORE",
        "NETLINK_",
        "SOCK_CLOEXEC",
        "SOCK_NONBLOCK",
        "SO_MARK",
        "SO_PEERCRED",
        "TCP_CORK",
        "TCP_KEEPIDLE",
        "TCP_QUICKACK",
        "TCP_USER_TIMEOUT",
        "IP_TRANSPARENT",
        "MSG_CMSG_CLOEXEC",
        "SO_PRIORITY",
        "TCP_INFO",
    ),
    time: ("CLOCK_BOOTTIME",),
}
"""The name prefixes to remove, by module."""
LINUX_SYMBOLS = (
    "inotify_",
    "malloc_trim",
    "memfd_create",
    "prctl",
    "program_invocation_name",
    "recvmmsg",
    "sendmmsg",
    "setns",
    "syncfs",
    "umount2",
    "unshare",
)
SOCKET_OPTIONS = {
    socket.SOL_SOCKET: (
        socket.SO_KEEPALIVE,
        socket.SO_LINGER,
        socket.SO_RCVBUF,
        socket.SO_REUSEADDR,
        socket.SO_REUSEPORT,
        socket.SO_SNDBUF,
    ),
    socket.IPPROTO_TCP: (socket.TCP_KEEPCNT, socket.TCP_KEEPINTVL, socket.TCP_NODELAY),
    socket.IPPROTO_IPV6: (socket.IPV6_V6ONLY,),
}
SOCKET_PATH_BYTES_MAX = 103
DESCRIPTORS = 256
DESCRIPTORS_MAX = 10_240
F_GETPATH = 50
F_FULLFSYNC = 51
SITE = str(Path(__file__).with_name("macos_site"))
"""The directory of the `sitecustomize` that calls `imitate` in child processes."""

_PID = os.getpid()
_fsync = os.fsync
_readlink = os.readlink


def _fail(number: int, *path: object) -> NoReturn:
    raise OSError(number, os.strerror(number), *path)


def _is_called_by(package: str, depth: int) -> bool:
    """Return whether a package is among the nearest callers of a replaced function."""
    frame: Any = sys._getframe(3)
    for _ in range(depth):
        if frame is not None:
            if frame.f_globals.get("__name__", "").startswith(package):
                return True
            frame = frame.f_back
    return False


def _check_path(path: object = None, *_: object, **__: object) -> None:
    if isinstance(path, str | bytes | os.PathLike):
        is_linux = f"{os.fsdecode(path)}/".startswith(("/proc/", "/sys/"))
        if is_linux and not _is_called_by("psutil", 3):
            _fail(errno.ENOENT, path)


def _check_address(address: Any) -> None:
    if isinstance(address, tuple):
        if str(address[0]).startswith("127.") and address[0] != "127.0.0.1":
            _fail(errno.EADDRNOTAVAIL)
    elif (path := os.fsencode(address)).startswith(b"\0"):
        _fail(errno.ENOENT)
    elif len(path) > SOCKET_PATH_BYTES_MAX:
        raise OSError("AF_UNIX path too long")
    else:
        _check_path(path)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event in ("open", "os.listdir", "os.scandir", "os.chmod", "os.chown"):
        _check_path(arguments[0])
    elif event == "ctypes.dlsym" and arguments[1] == "syscall":  # macOS has other numbers
        raise AssertionError("a Linux call")
    elif event == "ctypes.dlsym" and str(arguments[1]).startswith(LINUX_SYMBOLS):
        raise AttributeError(f"symbol not found: {arguments[1]}")
    elif event in ("socket.bind", "socket.connect", "socket.sendto"):
        _check_address(arguments[1])
    elif event == "socket.__new__" and arguments[2] == socket.SOCK_SEQPACKET:
        _fail(errno.EPROTONOSUPPORT)
    elif event in ("socket.getaddrinfo", "socket.gethostbyname"):
        assert os.getpid() == _PID, "on macOS, resolving a name may crash a fork"
    elif event == "resource.setrlimit" and arguments[0] == resource.RLIMIT_NOFILE:
        soft, _ = arguments[1]
        if soft > DESCRIPTORS_MAX:
            raise ValueError("current limit exceeds maximum limit")


def _check_option(_socket: object, level: int, option: int, *_: object) -> None:
    assert option in SOCKET_OPTIONS.get(level, ()), f"macOS has no socket option {level}, {option}"


def _check_pair(_family: object = None, type: object = None, *_: object, **__: object) -> None:
    if type == socket.SOCK_SEQPACKET:
        _fail(errno.EPROTONOSUPPORT)


def _check_fsync(_descriptor: int) -> None:
    assert not _is_called_by("pybernetes", 1), "on macOS, only F_FULLFSYNC is durable"


def _guard(owner: object, name: str, check: Callable[..., None]) -> None:
    function = getattr(owner, name)

    def call(*arguments: Any, **options: Any) -> Any:
        check(*arguments, **options)
        return function(*arguments, **options)

    setattr(owner, name, call)
    for supported in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        if function in supported:
            supported.add(call)


def _fcntl(descriptor: Any, command: int, argument: Any = 0, real: Any = fcntl.fcntl) -> Any:
    if command == F_GETPATH:
        return _readlink(b"/proc/self/fd/%d" % descriptor).ljust(len(argument), b"\0")
    return _fsync(descriptor) if command == F_FULLFSYNC else real(descriptor, command, argument)


def _with_site(environment: Any) -> dict[str, str]:
    paths = [SITE, *filter(None, environment.get("PYTHONPATH", "").split(os.pathsep))]
    return {**environment, "PYTHONPATH": os.pathsep.join(dict.fromkeys(paths))}


def _popen(
    self: Any, args: Any, *more: Any, real: Any = subprocess.Popen.__init__, **options: Any
) -> None:
    """Keep a child with its own environment, or a bare interpreter, from skipping SITE."""
    if options.get("env") is not None:
        options["env"] = _with_site(options["env"])
    if isinstance(args, list | tuple) and [*args[:3]] == [sys.executable, "-I", "-S"]:
        args = [sys.executable, "-P", *args[3:]]
    real(self, args, *more, **options)


def imitate() -> None:
    """Change this process, and the environment of its children."""
    if sys.platform != "linux":
        return
    # import these first, or they would load real macOS components
    for name in ("ctypes.util", "psutil", "shutil", "urllib.request", "uuid"):
        import_module(name)
    sysconfig.get_config_vars()
    for module, prefixes in LINUX_ONLY.items():
        for name in [each for each in vars(module) if each.startswith(prefixes)]:
            delattr(module, name)
    vars(import_module("tempfile"))["_O_TMPFILE_WORKS"] = False
    vars(import_module("shutil"))["_copyxattr"] = lambda *_, **__: None
    vars(os)["process_cpu_count"] = os.cpu_count  # the real one uses sched_getaffinity
    vars(selectors)["DefaultSelector"] = selectors.PollSelector
    vars(fcntl).update(fcntl=_fcntl, F_GETPATH=F_GETPATH, F_FULLFSYNC=F_FULLFSYNC)
    setattr(subprocess.Popen, "__init__", _popen)  # noqa: B010
    for name in ("stat", "lstat", "readlink"):
        _guard(os, name, _check_path)
    _guard(os, "fsync", _check_fsync)
    _guard(socket, "socketpair", _check_pair)
    _guard(socket.socket, "setsockopt", _check_option)
    os.environ.update(_with_site(os.environ))
    sys.addaudithook(_audit)
    vars(sys)["platform"] = "darwin"


if __name__ == "__main__":
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (DESCRIPTORS, hard))
    imitate()
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
