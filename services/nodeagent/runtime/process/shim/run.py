"""The shim of one container: starts it, logs its output, and records its exit status.

`spec.json` says what to run; `state.json` says that it runs; `exit.json` is written last.
"""

import fcntl
import gc
import json
import os
import signal
import socket
from collections.abc import Sequence
from contextlib import suppress

from . import users
from .console import READ_BYTES, Console, listen, streams
from .container import TERMINAL, container
from .descriptors import receive
from .log import Log, now
from .system import CLONE_NEWPID, StartError, call, pidfd_open
from .types import Spec

LOG_BYTES_MAX, LOG_FILES_MAX = 10 << 20, 5
SAFE_FROM_MEMORY_PRESSURE = "-999"
"""As other engines' shims: a container would end with its own."""


def run(directory: str, asker: socket.socket) -> int:
    """Run the container of `directory` to its end; return the shim's exit code.

    `asker` hears `ok` once its program runs, or why it cannot.
    """
    with open(f"{directory}/spec.json") as file:
        spec = json.load(file)
    os.umask(0o077)  # what it says is for the node's eyes
    hold(spec.get("layers") or ())
    listener = listen(directory)
    theirs, outputs, stdin = streams(spec)
    ours, its = socket.socketpair()
    if spec.get("cluster_userns"):
        spec["has_others"] = users.join(spec["cluster_userns"])
    elif spec["mode"] == "user":
        spec["has_others"] = users.enter_own()
    enter_processes(spec)
    started = now()
    pid = os.fork()
    if pid == 0:
        ours.close()
        container(spec, theirs, its)
    its.close()
    for descriptor in set(theirs or ()):
        os.close(descriptor)
    end = pidfd_open(pid)
    # No program runs of which the agent, or the next one, could not know.
    note_start(directory, pid, started)
    terminal, why = until_it_runs(ours)
    if why:
        os.waitpid(pid, 0)
        os.unlink(f"{directory}/state.json")
        raise StartError(why.decode(errors="replace"))
    with suppress(BrokenPipeError):  # the agent is gone; the next one finds us
        asker.sendall(b"ok")
    asker.close()
    if terminal is not None:
        outputs, stdin = {terminal: "stdout"}, terminal if spec.get("stdin") else None
    log = Log(
        f"{directory}/log",
        spec.get("log_bytes_max", LOG_BYTES_MAX),
        spec.get("log_files_max", LOG_FILES_MAX),
        spec.get("log_link", ""),
    )
    console = Console(log, outputs, stdin, listener, spec, terminal)
    del theirs, ours, its
    gc.freeze()
    gc.enable()
    console.run(end, lambda: end_others(spec, pid))
    _, status = os.waitpid(pid, 0)
    note_end(directory, spec, os.waitstatus_to_exitcode(status))
    return 0


def hold(layers: Sequence[str]) -> None:
    """Lock an image's layers until we end: they are not removed meanwhile."""
    for each in layers:
        fcntl.flock(os.open(each, os.O_RDONLY | os.O_DIRECTORY), fcntl.LOCK_SH)


def enter_processes(spec: Spec) -> None:
    """Let our child be the first of its own processes, or one of the pod's or a container's."""
    if spec.get("target_pid") or spec.get("pidns"):
        with open(spec.get("pidns") or f"/proc/{spec['target_pid']}/ns/pid") as file:
            call("setns", file.fileno(), CLONE_NEWPID)
    elif spec["mode"] != "plain" and not spec.get("host_pid"):
        call("unshare", CLONE_NEWPID)


def until_it_runs(child: socket.socket) -> tuple[int | None, bytes]:
    """Let the container start; return our side of its terminal, if it made one, and what failed."""
    terminal, why = None, b""
    with suppress(BrokenPipeError):  # it has failed, and says why
        child.sendall(b"1")
    while True:
        try:
            said, descriptors = receive(child, READ_BYTES, 1)
        except ConnectionResetError:  # it has ended before it heard us
            said = b""
        if not said:
            return terminal, why
        terminal = descriptors[0] if descriptors else terminal
        why += said.removeprefix(TERMINAL)


def note_start(directory: str, pid: int, started: str) -> None:
    """Write `state.json`."""
    with open("/proc/self/stat") as file:
        ours = file.read().rpartition(")")[2].split()[19]
    with open("/proc/sys/kernel/random/boot_id") as file:
        boot = file.read().strip()
    state = {"pid": pid, "shim": os.getpid(), "shim_started": ours, "started_at": started}
    state["boot"] = boot  # another one may have given the same numbers
    write_json(f"{directory}/state.json", state)
    with suppress(PermissionError), open("/proc/self/oom_score_adj", "w") as file:
        file.write(SAFE_FROM_MEMORY_PRESSURE)


def note_end(directory: str, spec: Spec, code: int) -> None:
    """Write `exit.json`."""
    end = {
        "code": code if code >= 0 else 128 - code,
        "signal": max(0, -code),
        "finished_at": now(),
        "oom_killed": bool(spec.get("oom")) and kills(spec["oom"]) > 0,
    }
    write_json(f"{directory}/exit.json", end)


def end_others(spec: Spec, pid: int) -> None:
    """End what a container's first process has left, where the kernel does not do it."""
    if spec.get("cgroups"):
        left = []
        with suppress(OSError), open(spec["cgroups"][0]) as file:  # the group may be gone
            left = [int(each) for each in file]
        for each in filter(None, left):  # 0: one whom we cannot see
            with suppress(ProcessLookupError):
                os.kill(each, signal.SIGKILL)
    else:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(pid, signal.SIGKILL)


def kills(path: str) -> int:
    """Return how often the kernel has killed for want of memory in a control group."""
    with suppress(OSError), open(path) as file:  # the group may be gone
        return next((int(line.split()[1]) for line in file if line.startswith("oom_kill ")), 0)
    return 0


def write_json(path: str, value: object) -> None:
    """Put a file in place whole or not at all."""
    with open(path + ".partial", "w") as file:
        json.dump(value, file)
    os.rename(path + ".partial", path)
