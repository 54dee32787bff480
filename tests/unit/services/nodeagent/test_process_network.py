import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from ipaddress import IPv4Interface
from pathlib import Path

import pytest

from pybernetes.component.netlink import Netlink
from pybernetes.services.nodeagent.runtime.process import network as network
from tests.support.own_network import own_network

pytestmark = pytest.mark.needs("root")

BRIDGE, NODE = "br0", IPv4Interface("10.0.1.1/16")
PODS = 20
"""Enough pods that the lowest of their MAC addresses is sure to change."""
ANSWER_S = 5
"""Longer than a retransmission, shorter than the lifetime of an ARP entry."""


@pytest.fixture
def pods(tmp_path: Path) -> Iterator[list[Path]]:
    """Yield paths for pod network namespaces, and remove the namespaces afterwards."""
    paths = [tmp_path / f"pod{number}" for number in range(PODS)]
    with own_network():
        try:
            yield paths
        finally:
            for path in paths:
                network.remove_namespace(path, path.name)


def make(path: Path, address: str) -> None:
    pod = IPv4Interface(f"{address}/16")
    network.create_namespace(path, pod, str(NODE.ip), BRIDGE, path.name)


def mac() -> bytes:
    with Netlink() as links:
        return links.hardware_address(socket.if_nametoindex(BRIDGE))


def refuses(address: str) -> bool:
    """Return whether the address is reachable, as shown by a refused connection."""
    try:
        socket.create_connection((address, 7000), ANSWER_S).close()
    except ConnectionRefusedError:
        return True
    except TimeoutError:
        return False
    return False


def test_the_gateway_has_one_address_whoever_comes_and_goes(pods: list[Path]) -> None:
    network.ensure_bridge(BRIDGE, NODE)
    before = mac()
    for number, path in enumerate(pods):
        make(path, f"10.0.1.{number + 2}")
        assert mac() == before
    for path in pods:
        network.remove_namespace(path, path.name)
        assert mac() == before
    network.remove_bridge(BRIDGE, NODE)
    network.ensure_bridge(BRIDGE, NODE)
    assert mac() == before, "made anew it is known, too"


@pytest.mark.needs("ip")
def test_a_bridge_that_was_never_given_an_address_keeps_the_one_it_has(pods: list[Path]) -> None:
    subprocess.run(["ip", "link", "add", BRIDGE, "type", "bridge"], check=True)
    network.ensure_bridge(BRIDGE, NODE)
    before = mac()
    for number, path in enumerate(pods):
        make(path, f"10.0.1.{number + 2}")
    assert mac() == before


def test_who_gets_the_address_of_a_pod_that_is_gone_is_reached_at_once(pods: list[Path]) -> None:
    network.ensure_bridge(BRIDGE, NODE)
    make(pods[0], "10.0.1.3")  # a bridge without ports flushes its ARP entries
    for path in pods[1:4]:
        make(path, "10.0.1.2")
        assert refuses("10.0.1.2")
        network.remove_namespace(path, path.name)


def test_what_is_left_of_a_namespace_is_no_obstacle(pods: list[Path]) -> None:
    network.ensure_bridge(BRIDGE, NODE)
    make(pods[0], "10.0.1.2")
    network.remove_namespace(pods[0], pods[0].name)
    network.remove_namespace(pods[0], pods[0].name)
    make(pods[0], "10.0.1.2")
    assert refuses("10.0.1.2")


def test_no_crash_during_removal_leaves_a_mounted_namespace_without_its_link(
    pods: list[Path],
) -> None:
    """The next agent would mistake it for a working sandbox and start containers in it."""
    path, states = pods[0], set()
    network.ensure_bridge(BRIDGE, NODE)
    make(path, "10.0.1.2")

    def at_each_line(frame, _event, _argument):
        states.add((os.path.ismount(path), network.is_joined(path.name)))
        return at_each_line if frame.f_code.co_filename == network.__file__ else None

    previous = sys.gettrace()
    sys.settrace(at_each_line)
    try:
        network.remove_namespace(path, path.name)
    finally:
        sys.settrace(previous)
    assert states == {(True, True), (False, True), (False, False)}
