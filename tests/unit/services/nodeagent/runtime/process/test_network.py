import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from ipaddress import IPv4Interface
from pathlib import Path

import pytest

from pybernetes.linux.netlink import Netlink
from pybernetes.services.nodeagent.runtime.process import network as network
from pybernetes.services.nodeagent.runtime.process.veth import BridgePort
from tests.support.own_network import own_network

pytestmark = pytest.mark.needs("root")

BRIDGE = "br0"
NODE = IPv4Interface("10.0.1.1/16")
PODS = 20
"""Enough pods that the lowest of their MAC addresses is sure to change."""
CONNECT_TIMEOUT_S = 5
"""The connect timeout: longer than a retransmission, shorter than the lifetime of an ARP entry."""


@pytest.fixture
def pods(tmp_path: Path) -> Iterator[list[Path]]:
    """Yield paths for pod network namespaces, and remove the namespaces afterwards."""
    paths = [tmp_path / f"pod{number}" for number in range(PODS)]
    with own_network():
        try:
            yield paths
        finally:
            for path in paths:
                network.remove_namespace(path, BridgePort(path.name, BRIDGE))


def make(path: Path, address: str) -> None:
    attachment = network.Attachment(
        namespace_path=path,
        address=IPv4Interface(f"{address}/16"),
        gateway=NODE.ip,
        outer_end=BridgePort(path.name, BRIDGE),
    )
    network.create_namespace(attachment)


def mac() -> bytes:
    with Netlink() as links:
        return links.hardware_address(socket.if_nametoindex(BRIDGE))


def refuses(address: str) -> bool:
    """Return whether the address is reachable, as shown by a refused connection."""
    try:
        socket.create_connection((address, 7000), CONNECT_TIMEOUT_S).close()
    except ConnectionRefusedError:
        return True
    except TimeoutError:
        return False
    return False


def test_bridge_mac_address_is_stable_across_pod_churn(pods: list[Path]) -> None:
    network.ensure_bridge(BRIDGE, NODE)
    before = mac()
    for number, path in enumerate(pods):
        make(path, f"10.0.1.{number + 2}")
        assert mac() == before
    for path in pods:
        network.remove_namespace(path, BridgePort(path.name, BRIDGE))
        assert mac() == before
    network.remove_bridge(BRIDGE, NODE)
    network.ensure_bridge(BRIDGE, NODE)
    assert mac() == before, "made anew it is known, too"


def test_bridge_ignores_router_advertisements_of_pods(pods: list[Path]) -> None:
    network.ensure_bridge(BRIDGE, NODE)
    settings = Path("/proc/sys/net").glob(f"ipv6/conf/{BRIDGE}/accept_ra")  # none without IPv6
    assert {each.read_text() for each in settings} <= {"0\n"}


@pytest.mark.needs("ip")
def test_existing_bridge_without_an_explicit_mac_keeps_its_current_one(pods: list[Path]) -> None:
    subprocess.run(["ip", "link", "add", BRIDGE, "type", "bridge"], check=True)
    network.ensure_bridge(BRIDGE, NODE)
    before = mac()
    for number, path in enumerate(pods):
        make(path, f"10.0.1.{number + 2}")
    assert mac() == before


def test_pod_that_reuses_an_ip_is_reachable_immediately(pods: list[Path]) -> None:
    network.ensure_bridge(BRIDGE, NODE)
    make(pods[0], "10.0.1.3")  # a bridge without ports flushes its ARP entries
    for path in pods[1:4]:
        make(path, "10.0.1.2")
        assert refuses("10.0.1.2")
        network.remove_namespace(path, BridgePort(path.name, BRIDGE))


def test_namespace_can_be_removed_twice_and_recreated(pods: list[Path]) -> None:
    network.ensure_bridge(BRIDGE, NODE)
    make(pods[0], "10.0.1.2")
    network.remove_namespace(pods[0], BridgePort(pods[0].name, BRIDGE))
    network.remove_namespace(pods[0], BridgePort(pods[0].name, BRIDGE))
    make(pods[0], "10.0.1.2")
    assert refuses("10.0.1.2")


def test_crash_during_removal_never_leaves_a_mounted_netns_without_its_link(
    pods: list[Path],
) -> None:
    """The next agent would mistake such a network namespace for a working sandbox and start
    containers in it.
    """
    path = pods[0]
    states = set()
    network.ensure_bridge(BRIDGE, NODE)
    make(path, "10.0.1.2")

    def at_each_line(frame, _event, _argument):
        states.add((os.path.ismount(path), network.is_joined(path.name)))
        return at_each_line if frame.f_code.co_filename == network.__file__ else None

    previous = sys.gettrace()
    sys.settrace(at_each_line)
    try:
        network.remove_namespace(path, BridgePort(path.name, BRIDGE))
    finally:
        sys.settrace(previous)
    assert states == {(True, True), (False, True), (False, False)}
