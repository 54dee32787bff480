"""The proxy refuses the node faults whose packets it cannot drop."""

import asyncio
import sys

import pytest

from pybernetes.component import fault_directory
from pybernetes.contracts import node_faults
from pybernetes.contracts.node_faults import Fault, Kind, NodeFaults
from pybernetes.linux.files import socket_address
from pybernetes.testing.ports import free_port
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("root", "setpriv")

RESTRICTED = (
    *("unshare", "--net", "--mount", "sh", "-ec"),
    'mount -t tmpfs none /proc/sys/net; exec setpriv --bounding-set=-net_admin "$@"',
    "sh",
)
"""Hides br_netfilter, and forbids nftables."""
REAL_NODE = {"a": ("10.244.0.0/24",)}


async def refusal(directory, kind, networks):
    faults = NodeFaults((Fault(kind, frozenset(["a"])),), networks)
    with socket_address(fault_directory.socket_of(directory, fault_directory.PROXY)) as address:
        reader, writer = await asyncio.open_unix_connection(address)
    writer.write(fault_directory.CHECK + node_faults.format(faults) + b"\n")
    response = await reader.readline()
    writer.close()
    return response.decode()


@pytest.mark.parametrize(
    ("service_cidr", "has_node_networks", "missing"),
    [
        ("10.96.0.0/16", True, "CAP_NET_ADMIN"),
        ("10.96.0.0/16", False, "modprobe br_netfilter"),
        ("127.96.0.0/16", False, "--rootless-network isolated"),
    ],
    ids=["node networks", "host bridge", "no pod network"],
)
async def test_a_refusal_says_what_is_missing(tmp_path, service_cidr, has_node_networks, missing):
    node_networks = (f"--node-networks={tmp_path / 'networks'}", "--gateway-ip=10.244.0.1")
    proxy = await asyncio.create_subprocess_exec(
        *RESTRICTED,
        *(sys.executable, "-m", "pybernetes.services.proxy"),
        f"--listen=0.0.0.0:{free_port()}",
        f"--service-cidr={service_cidr}",
        f"--node-faults={tmp_path}",
        *(node_networks if has_node_networks else ()),
    )
    try:
        await eventually(fault_directory.socket_of(tmp_path, fault_directory.PROXY).exists)
        assert missing in await refusal(tmp_path, Kind.STOP, REAL_NODE)
        assert missing in await refusal(tmp_path, Kind.ISOLATE, REAL_NODE)
        assert await refusal(tmp_path, Kind.STOP, networks={}) == "\n"  # a simulated node
    finally:
        proxy.kill()
        await proxy.wait()
