"""Finds a cluster's resources on the host outside its directory; `down` must leave none."""

import shutil
import socket
import subprocess
from pathlib import Path

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.linux import mounting
from pybernetes.linux.pids import read_proc_file


def interfaces(spec: ClusterSpec) -> set[str]:
    """Return the names of a running cluster's bridge and of its ports."""
    ports = _ip("-brief", "link", "show", "master", spec.bridge)  # a rootless cluster has no bridge
    return {spec.bridge, *(line.split()[0].partition("@")[0] for line in ports)}


def traces(spec: ClusterSpec, interfaces: set[str]) -> list[str]:
    """Return the cluster's remaining interfaces, routes, rules, mounts and processes."""
    routes = [*_ip("route", "show", "table", "all"), *_ip("rule", "show")]
    networks = [f" {cidr.removesuffix('0.0/16')}" for cidr in (spec.pod_cidr, spec.service_cidr)]
    directory = str(spec.data_dir)
    pids = [int(each.name) for each in Path("/proc").glob("[0-9]*")]
    return [
        *(interfaces & {name for _, name in socket.if_nameindex()}),
        *(route for route in routes if any(each in f" {route}" for each in networks)),
        *(table for table in _lines("nft", "list", "tables") if spec.bridge in table),
        *(mounted.path for mounted in mounting.below(directory)),
        *(words for pid in pids if directory in (words := read_proc_file(pid, "cmdline") or "")),
    ]


def _ip(*arguments: str) -> list[str]:
    return _lines("ip", *arguments)


def _lines(*command: str) -> list[str]:
    """Return a program's output lines; none if it is not installed."""
    if shutil.which(command[0]) is None:
        return []
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    return result.stdout.splitlines()
