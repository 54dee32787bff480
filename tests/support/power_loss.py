"""Cuts the power of a cluster that shares this host with the test."""

import json
import os
import re
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from pybernetes.cluster import run_dir
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.linux import mounting
from pybernetes.linux.pids import read_proc_file

from .local_cluster import run
from .traces import interfaces


def lose_power(spec: ClusterSpec) -> None:
    """Kill all services and containers at once, and remove their mounts and interfaces.

    The records of pods get another boot ID. An engine keeps running, and sees its containers die.
    """
    frozen: set[int] = set()
    while pids := _processes(spec) - frozen:  # so that none sees another one die
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP)
        frozen |= pids
    run_dir.end(frozen, 0)
    if spec.privileged:
        mounting.unmount_below(spec.data_dir)
        for name in interfaces(spec) - ({spec.bridge} if spec.runtime == "docker" else set()):
            # a pod's interface may be gone with its namespace
            subprocess.run(["ip", "link", "delete", name], capture_output=True, check=False)
    for pattern in ("sandbox.json", "containers/*/*/state.json"):
        for path in spec.data_dir.glob(f"nodes/*/pods/*/{pattern}"):
            path.write_text(re.sub(r'"boot": "[^"]*"', '"boot": "earlier"', path.read_text()))


def _processes(spec: ClusterSpec) -> set[int]:
    """Return the services, the shims and the engine's containers, with their descendants."""
    every = [int(each.name) for each in Path("/proc").glob("[0-9]*")]
    shims = (pid for pid in every if f"{spec.data_dir}/nodes/" in _read(pid, "cmdline"))
    pids = {*run_dir.running_pids(spec.run).values(), *shims, *_engine_pids(spec)}
    pids |= {pid for pid in (run_dir.supervisor_pid(spec.run),) if pid}
    parents = {pid: "".join(_read(pid, "stat").rpartition(")")[2].split()[1:2]) for pid in every}
    while children := {pid for pid, parent in parents.items() if int(parent or 0) in pids} - pids:
        pids |= children
    return pids


def _engine_pids(spec: ClusterSpec) -> list[int]:
    if spec.runtime == "cri":
        address = spec.cri_socket.removeprefix("unix://")
        tasks = run("ctr", "--address", address, "--namespace", "k8s.io", "tasks", "list")
        return [int(line.split()[1]) for line in tasks.splitlines() if "RUNNING" in line]
    if spec.runtime != "docker":
        return []
    ids = run("docker", "ps", "-q", f"--filter=label=pybernetes.cluster={spec.bridge}").split()
    shown = subprocess.run(["docker", "inspect", *ids], capture_output=True, check=False)
    return [pid for each in json.loads(shown.stdout or "[]") if (pid := each["State"]["Pid"])]


def _read(pid: int, name: str) -> str:
    return read_proc_file(pid, name) or ""
