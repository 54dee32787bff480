"""Sets up a container's first process step by step, from fork to exec."""

import os
import signal
import socket
from collections.abc import Mapping
from typing import NoReturn

from pybernetes.linux import namespaces, prctl
from pybernetes.linux.libc import call

from ..spec import Spec, StartError, Streams, describe
from . import confine, host, identity
from .root import make_root
from .terminal import make_terminal, set_controlling_terminal

FILE_MODE_MASK = 0o022
STANDARD_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
TERMINAL = b"\0"
"""The byte that is sent to the shim along with the PTY master."""


def container(spec: Spec, streams: Streams | None, shim: socket.socket) -> NoReturn:
    """Set up and exec the container; never returns. Errors are sent to the shim."""
    try:
        join(spec)
        prctl.die_with_parent()
        os.setsid()
        os.umask(FILE_MODE_MASK)
        if spec["mode"] != "plain":
            enter_namespaces(spec)
            make_root(spec)
        elif host.is_isolated(spec):
            host.isolate(spec["masked"])
        if streams is None:
            master, peer = make_terminal("/dev/ptmx")
            socket.send_fds(shim, [TERMINAL], [master])
            streams = (peer, peer, peer)
        for number, descriptor in enumerate(streams):
            os.dup2(descriptor, number)
        trace(spec, os.getpid())
        if spec.get("tty"):
            set_controlling_terminal()
        apply_identity(spec)
        if shim.recv(1):  # the shim has written state.json
            execute(spec["argv"], spec["env"])
    except Exception as error:  # only the shim can report it, even if it is a bug
        shim.sendall(describe(error).encode())
    os._exit(127)


def trace(spec: Spec, container_pid: int) -> None:
    """If the container is traced, become a tracer and return in its child."""
    if spec.get("traced"):
        from .traced import tracer  # few hosts need it

        tracer.enter(spec, container_pid)


def join(spec: Spec) -> None:
    """Join the container's cgroups, so that all further usage is accounted there.

    Also open the pod's user namespace now: it is entered last, but its file is on the host.
    """
    if spec.get("userns"):
        spec["users"] = os.open(spec["userns"], os.O_RDONLY)
    for path in spec.get("cgroups") or ():
        with open(path, "w") as file:
            file.write("0")
    if "oom_score" in spec:
        try:
            with open("/proc/self/oom_score_adj", "w") as file:
                file.write(str(spec["oom_score"]))
        except PermissionError:  # lowering the score needs CAP_SYS_RESOURCE
            pass


def enter_namespaces(spec: Spec) -> None:
    """Enter the pod's namespaces and create the container's own."""
    for key in ("netns", "ipcns"):
        if spec.get(key):
            namespaces.enter(spec[key])
    flags = namespaces.MOUNT | namespaces.UTS
    flags |= 0 if spec.get("ipcns") or spec.get("host_ipc") else namespaces.IPC
    flags |= 0 if spec.get("privileged") and spec["mode"] == "root" else namespaces.CGROUP
    namespaces.unshare(flags)
    hostname = spec["hostname"].encode()
    call("sethostname", hostname, len(hostname))


def apply_identity(spec: Spec) -> None:
    """Switch to the container's user, working directory and restrictions."""
    identity.complete(spec)
    spec["own_ids"] = identity.has_own_ids(spec)
    confine.confine(spec)
    identity.take(spec)
    os.chdir(spec["working_dir"] or "/")
    prctl.die_with_parent()  # again, because changing the user clears it
    confine.finish(spec)


def execute(argv: list[str], env: Mapping[str, str]) -> NoReturn:
    """Exec the program, searching PATH; never returns. Raises StartError."""
    for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
        signal.signal(number, signal.SIG_DFL)  # the agent may have inherited ignored signals
    program, denied = argv[0], None
    names = [program]
    if "/" not in program:
        names = [f"{each or '.'}/{program}" for each in env.get("PATH", STANDARD_PATH).split(":")]
    for name in names:
        try:
            os.execve(name, argv, env)
        except (FileNotFoundError, NotADirectoryError):
            continue
        except PermissionError as error:
            denied = error
        except OSError as error:
            raise StartError(f'exec: "{program}": {error.strerror}') from error
    if denied is not None:
        raise StartError(f'exec: "{program}": {denied.strerror}') from denied
    raise StartError(f'exec: "{program}": No such file or directory')
