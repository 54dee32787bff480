"""Choosing ports that a service can bind again after a crash."""

import socket
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.cluster import ports
from pybernetes.cluster.plan import listeners
from pybernetes.cluster.spec import ClusterSpec


def test_free_ports_are_outside_the_ephemeral_range() -> None:
    ephemeral_min, ephemeral_max = map(int, ports.EPHEMERAL_RANGE_FILE.read_text().split())
    free_ports = [ports.free_port() for _ in range(200)]
    assert [each for each in free_ports if ephemeral_min <= each <= ephemeral_max] == []
    assert len(set(free_ports)) == len(free_ports)


def test_a_port_in_use_is_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    free = ports.free_port()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        monkeypatch.setattr(
            ports, "_candidate_ports", lambda: iter((listener.getsockname()[1], free))
        )
        assert ports.free_port() == free


@pytest.fixture
def claims() -> Iterator[list[socket.socket]]:
    sockets: list[socket.socket] = []
    yield sockets
    for each in sockets:
        each.close()


def test_a_port_is_claimed_once_and_only_if_it_has_no_listener(claims: list[socket.socket]) -> None:
    port = ports.free_port()
    assert [ports.take(port, claims), ports.take(port, claims)] == [True, False]
    claims.pop().close()
    with socket.create_server(("127.0.0.1", port)):
        assert not ports.take(port, claims)
    assert ports.take(port, claims)


def test_a_reserved_port_is_not_given_to_anybody_else(monkeypatch: pytest.MonkeyPatch) -> None:
    other = ports.free_port()
    with ports.reserved_port() as port:
        monkeypatch.setattr(ports, "_candidate_ports", lambda: iter((port, other)))
        assert ports.free_port() == other
    assert ports.free_port() == port


def test_clusters_that_start_together_get_different_ports(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, claims: list[socket.socket]
) -> None:
    candidates = [ports.free_port() for _ in range(40)]
    monkeypatch.setattr(ports, "_candidate_ports", lambda: iter(candidates))
    spec = ClusterSpec(tmp_path, privileged=False, pod_cidr="127.251.0.0/16")
    first, second = (ports.choose(spec, claims=claims) for _ in range(2))
    assert {*first.values()} & {*second.values()} == {ports.KUBELET_PORT}
    restarted = ports.choose(replace(spec, ports=first), claims=claims)
    kept = {name for name in first if restarted[name] == first[name]}
    assert kept == {"store-1", "store-1-peer", "node-1"}


def test_a_port_is_found_even_if_all_ports_are_ephemeral(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    range_file = tmp_path / "range"
    range_file.write_text("1024\t65535\n")
    monkeypatch.setattr(ports, "EPHEMERAL_RANGE_FILE", range_file)
    ports._candidate_ports.cache_clear()
    try:
        assert ports.free_port() in ports.PORT_RANGE
    finally:
        ports._candidate_ports.cache_clear()


def test_nodes_use_the_kubelet_port_unless_it_is_in_use(tmp_path: Path) -> None:
    spec = ClusterSpec(tmp_path, nodes=2, privileged=False, pod_cidr="127.251.0.0/16")
    with socket.create_server((spec.node_ip(2), ports.KUBELET_PORT)):
        assigned = ports.choose(spec)
        assert assigned["node-1"] == ports.KUBELET_PORT
        assert assigned["node-2"] in ports.PORT_RANGE
        unchanged = ports.choose(replace(spec, ports=assigned))
        assert unchanged == assigned
    moved = ports.choose(replace(spec, ports=assigned))
    assert moved == {**assigned, "node-2": ports.KUBELET_PORT}


def test_saved_port_in_use_is_reassigned_except_for_store_members(
    tmp_path: Path,
) -> None:
    spec = ClusterSpec(tmp_path, privileged=False, pod_cidr="127.251.0.0/16")
    before = ports.choose(spec)
    for name, is_unchanged in (("scheduler", False), ("store-1", True)):
        with socket.create_server(("127.0.0.1", before[name])):
            after = ports.choose(replace(spec, ports=before))
        assert (after[name] == before[name]) is is_unchanged
        assert {**after, name: 0} == {**before, name: 0}


def test_a_new_listener_does_not_reuse_the_saved_port_of_another(tmp_path: Path) -> None:
    spec = ClusterSpec(tmp_path, privileged=False, pod_cidr="127.251.0.0/16")
    older = {name: port for name, port in ports.choose(spec).items() if name != "store-1-metrics"}
    spare = {ports.free_port() for _ in range(20)}
    others = {f"other-{port}": port for port in ports.PORT_RANGE if port not in spare}
    assert ports.choose(replace(spec, ports=older | others))["store-1-metrics"] in spare


def test_running_store_without_a_metrics_port_is_not_assigned_one(tmp_path: Path) -> None:
    spec = ClusterSpec(tmp_path, privileged=False, pod_cidr="127.251.0.0/16")
    old_ports = {
        name: port for name, port in ports.choose(spec).items() if name != "store-1-metrics"
    }
    assert ports.choose(replace(spec, ports=old_ports), listeners(spec)) == old_ports
