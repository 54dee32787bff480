"""Sets up a container's first process step by step, from fork to exec."""

import os
import signal
import socket
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NoReturn

from pybernetes.linux import namespaces, prctl

from ..spec import STANDARD_PATH, Spec, StartError, describe
from . import confine, host, identity
from .descriptors import Streams
from .root import make_root
from .terminal import make_terminal, set_controlling_terminal

FILE_MODE_MASK = 0o022
TERMINAL = b"\0"
"""The byte that is sent to the shim along with the PTY master."""


def container(spec: Spec, streams: Streams | None, shim: socket.socket) -> NoReturn:
    """Set up and exec the container; never returns. Errors are sent to the shim."""
    try:
        userns = join(spec)
        prctl.die_with_parent()
        os.setsid()
        os.umask(FILE_MODE_MASK)
        if spec.mode.has_namespaces:
            enter_namespaces(spec)
            make_root(spec)
        elif host.is_isolated(spec):
            host.isolate(spec.masked)
        if streams is None:
            master, peer = make_terminal("/dev/ptmx")
            socket.send_fds(shim, [TERMINAL], [master])
            streams = (peer, peer, peer)
        for number, descriptor in enumerate(streams):
            os.dup2(descriptor, number)
        trace(spec, os.getpid())
        if spec.tty:
            set_controlling_terminal()
        env = apply_identity(spec, userns)
        if shim.recv(1):  # the shim has written state.json
            execute(spec.argv, env)
    except Exception as error:  # only the shim can report it, even if it is a bug
        shim.sendall(describe(error).encode())
    os._exit(127)


def trace(spec: Spec, container_pid: int) -> None:
    """If the container is traced, become a tracer and return in its child."""
    if spec.mode.is_traced:
        from .traced import tracer  # few hosts need it

        tracer.enter(spec, container_pid)


def join(spec: Spec) -> int | None:
    """Join the container's cgroups, so that all further usage is accounted there.

    Return a descriptor of `userns`, which is entered last, when the host's files are gone.
    """
    for path in spec.cgroups:
        with open(path, "w") as file:
            file.write("0")
    if spec.oom_score is not None:
        # lowering the score needs CAP_SYS_RESOURCE
        with suppress(PermissionError), open("/proc/self/oom_score_adj", "w") as file:
            file.write(str(spec.oom_score))
    return os.open(spec.userns, os.O_RDONLY) if spec.userns else None


def enter_namespaces(spec: Spec) -> None:
    """Enter the shared namespaces and create the container's own."""
    for path in filter(None, (spec.netns, spec.ipcns)):
        namespaces.enter(path)
    flags = namespaces.MOUNT | namespaces.UTS
    flags |= 0 if spec.ipcns or spec.host_ipc else namespaces.IPC
    flags |= 0 if spec.privileged and spec.mode.is_host_root else namespaces.CGROUP
    namespaces.unshare(flags)
    socket.sethostname(spec.hostname)


def apply_identity(spec: Spec, userns: int | None) -> Mapping[str, str]:
    """Switch to the container's user, directory and restrictions; return its environment."""
    spec = identity.resolved(spec)
    has_own_ids = identity.has_own_ids(spec)
    directory = spec.working_dir or "/"
    if spec.layers:  # as in runc, the user needs no access to it
        with suppress(PermissionError):
            os.chdir(directory)
            os.getcwd()  # fails if a link in /proc has led out of the root
            directory = ""
    confine.confine(spec, has_own_ids=has_own_ids)
    identity.take(spec, userns)
    if directory:
        os.chdir(directory)
    prctl.die_with_parent()  # again, because changing the user clears it
    confine.finish(spec, has_own_ids=has_own_ids)
    return spec.env


def execute(argv: Sequence[str], env: Mapping[str, str]) -> NoReturn:
    """Exec the program, searching PATH; never returns. Raises StartError."""
    for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
        signal.signal(number, signal.SIG_DFL)  # the caller may have inherited ignored signals
    program, denied = argv[0], None
    names = [program]
    if "/" not in program:
        names = [f"{each or '.'}/{program}" for each in env.get("PATH", STANDARD_PATH).split(":")]
    for name in names:
        try:
            os.execve(name, [*argv], env)
        except (FileNotFoundError, NotADirectoryError):
            continue
        except PermissionError as error:
            denied = error
        except OSError as error:
            raise StartError(f'exec: "{program}": {error.strerror}') from error
    if denied is not None:
        raise StartError(f'exec: "{program}": {denied.strerror}') from denied
    raise StartError(f'exec: "{program}": No such file or directory')
