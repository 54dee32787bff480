"""Choosing ports that a service can bind again after a crash."""

import socket
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.cluster import ports
from pybernetes.cluster.plan import listeners
from pybernetes.cluster.spec import ClusterSpec


def test_no_port_is_one_that_the_kernel_lends_to_outgoing_connections() -> None:
    lent_from, lent_to = map(int, ports.LENT_PORTS.read_text().split())
    found = [ports.free_port() for _ in range(200)]
    assert [each for each in found if lent_from <= each <= lent_to] == []
    assert len(set(found)) == len(found)


def test_a_port_that_somebody_holds_is_passed_over(monkeypatch: pytest.MonkeyPatch) -> None:
    free = ports.free_port()
    with socket.create_server(("127.0.0.1", 0)) as taken:
        monkeypatch.setattr(
            ports, "_way_through_ours", lambda: iter((taken.getsockname()[1], free))
        )
        assert ports.free_port() == free


def test_a_port_is_claimed_once_and_only_while_nobody_listens() -> None:
    port = ports.free_port()
    first = ports.claim(port, "127.0.0.1")
    assert first is not None
    with first:
        assert ports.claim(port, "127.0.0.1") is None
    with socket.create_server(("127.0.0.1", port)):
        assert ports.claim(port, "127.0.0.1") is None
    again = ports.claim(port, "127.0.0.1")
    assert again is not None
    again.close()


def test_where_the_kernel_lends_all_ports_any_will_do(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    lent = tmp_path / "range"
    lent.write_text("1024\t65535\n")
    monkeypatch.setattr(ports, "LENT_PORTS", lent)
    ports._way_through_ours.cache_clear()
    try:
        assert ports.free_port() in ports.OUR_PORTS
    finally:
        ports._way_through_ours.cache_clear()


def test_nodes_listen_where_kubelets_do_unless_somebody_else_does(tmp_path: Path) -> None:
    shape = ClusterSpec(tmp_path, nodes=2, privileged=False, pod_cidr="127.251.0.0/16")
    with socket.create_server((shape.node_ip(2), ports.KUBELET_PORT)):
        chosen = ports.choose(shape)
        assert chosen["node-1"] == ports.KUBELET_PORT
        assert chosen["node-2"] in ports.OUR_PORTS
        kept = ports.choose(replace(shape, ports=chosen))
        assert kept == chosen
    moved = ports.choose(replace(shape, ports=chosen))
    assert moved == {**chosen, "node-2": ports.KUBELET_PORT}


def test_a_port_that_somebody_took_meanwhile_is_given_up_unless_it_is_a_stores(
    tmp_path: Path,
) -> None:
    shape = ClusterSpec(tmp_path, privileged=False, pod_cidr="127.251.0.0/16")
    before = ports.choose(shape)
    for name, stays in (("scheduler", False), ("store-1", True)):
        with socket.create_server(("127.0.0.1", before[name])):
            now = ports.choose(replace(shape, ports=before))
        assert (now[name] == before[name]) is stays
        assert {**now, name: 0} == {**before, name: 0}


def test_a_new_listener_does_not_get_the_port_of_another_that_is_down(tmp_path: Path) -> None:
    shape = ClusterSpec(tmp_path, privileged=False, pod_cidr="127.251.0.0/16")
    older = {name: port for name, port in ports.choose(shape).items() if name != "store-1-metrics"}
    spare = {ports.free_port() for _ in range(20)}
    others = {f"other-{port}": port for port in ports.OUR_PORTS if port not in spare}
    assert ports.choose(replace(shape, ports=older | others))["store-1-metrics"] in spare


def test_a_store_that_runs_without_a_metrics_port_gets_none(tmp_path: Path) -> None:
    shape = ClusterSpec(tmp_path, privileged=False, pod_cidr="127.251.0.0/16")
    had = {name: port for name, port in ports.choose(shape).items() if name != "store-1-metrics"}
    assert ports.choose(replace(shape, ports=had), listeners(shape)) == had
