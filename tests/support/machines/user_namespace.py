"""Joins a worker to a cluster, and prints the Ready nodes and the machines. Needs no root or tools.

Run it with `requirements.UNSHARE`, in an empty directory. Each machine is a network namespace.
"""

import asyncio
import json
import os
import subprocess
from ipaddress import IPv4Interface
from pathlib import Path

from pybernetes.api.core_v1 import Node
from pybernetes.client import connect
from pybernetes.linux.netlink import Netlink

from .machine import BIN
from .namespaces import entered, new_network

SERVER = "192.0.2.1"
WORKER = "192.0.2.2"


def _configure(netlink: Netlink, lan: str, address: str, *others: str) -> None:
    indices = [netlink.index(name) or 0 for name in (lan, "lo", *others)]
    netlink.add_address(indices[0], IPv4Interface(f"{address}/24"))
    for index in indices:
        netlink.set_up(index)


def _pybernetes(machine: str, *arguments: str) -> str:
    command = (str(BIN / "pybernetes"), *arguments, f"--data-dir={machine}")
    return subprocess.check_output(command, text=True)


async def _ready_nodes() -> list[str]:
    async with connect(Path("server/kubeconfig")) as client:
        nodes = (await client.list(Node)).items
    return [
        node.metadata.name
        for node in nodes
        if ("Ready", "True") in {(each.type, each.status) for each in node.status.conditions}
    ]


def _main() -> None:
    worker = new_network()
    with Netlink() as netlink:
        netlink.add_bridge("lan", b"\2\0\0\0\0\1")
        netlink.add_pair("cable", netlink.index("lan") or 0, "lan", b"\2\0\0\0\0\2", worker)
        _configure(netlink, "lan", SERVER, "cable")
    flags = ("--multi-machine", f"--api-address={SERVER}", "--machine-name=server")
    _pybernetes("server", "up", *flags, "--runtime=process")
    token = _pybernetes("server", "token", "create").strip()
    with entered(worker, "net"), Netlink() as netlink:
        _configure(netlink, "lan", WORKER)
        flags = (f"--token={token}", "--machine-name=worker", "--runtime=process")
        _pybernetes("worker", "join", SERVER, *flags)
    machines = json.loads(_pybernetes("server", "status", "--json"))["machines"]
    print(json.dumps([asyncio.run(_ready_nodes()), sorted(each["name"] for each in machines)]))


if __name__ == "__main__":
    assert os.getpid() == 1, "the clusters end with the PID namespace"
    _main()
