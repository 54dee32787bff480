"""Choosing and reserving the pod and Service CIDRs of concurrent clusters."""

from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.cluster.networks import (
    choose,
    load_balancer_problems,
    private_pod_cidr,
    refuse_unreachable_services,
    reserve,
)
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.cluster.validation import validate
from tests.support.local_cluster import run
from tests.support.own_network import own_network

LOOPBACK = ClusterSpec(
    data_dir=Path("/data"),
    privileged=False,
    pod_cidr="127.244.0.0/16",
    service_cidr="127.96.0.0/16",
)
STRICT = replace(LOOPBACK, strict=True, rootless_network="isolated")


def test_rootless_pods_on_the_hosts_network_get_no_private_service_range() -> None:
    spec = replace(LOOPBACK, rootless_network="host", service_cidr="10.112.0.0/16")
    with pytest.raises(ClusterError, match="reach only a Service range within 127"):
        choose(spec, ("service_cidr",), ())


def test_clusters_get_distinct_cidrs() -> None:
    with ExitStack() as stack:
        networks = set()
        for _ in range(3):
            spec, sockets = choose(LOOPBACK, (), ())
            for each in sockets:
                stack.enter_context(each)
            networks |= {spec.pod_cidr, spec.service_cidr}
        assert len(networks) == 6


@pytest.mark.needs("root", "ip")
def test_isolated_rootless_pods_get_a_private_range_that_hides_no_route() -> None:
    spec = replace(LOOPBACK, pod_cidr="127.200.0.0/16")
    with own_network():
        run("ip", "link", "set", "lo", "up")
        ranges = [private_pod_cidr(spec)]
        for routed in ("10.200.7.0/24", "10.0.0.0/8"):
            run("ip", "route", "add", routed, "dev", "lo")
            ranges.append(private_pod_cidr(spec))
    assert ranges == ["10.200.0.0/16", "10.244.0.0/16", "172.29.0.0/16"]


@pytest.mark.needs("root", "ip")
def test_a_strict_rootless_cluster_gets_private_cluster_ips_that_hide_no_route() -> None:
    def chosen_ranges(*excluded: str) -> tuple[str, ...]:
        spec, sockets = choose(STRICT, (), excluded)
        for reservation in sockets:
            reservation.close()
        return spec.pod_cidr, spec.service_cidr, spec.host_service_cidr

    with own_network():
        run("ip", "link", "set", "lo", "up")
        assert chosen_ranges() == ("127.244.0.0/16", "10.96.0.0/16", "127.96.0.0/16")
        second = ("127.243.0.0/16", "10.97.0.0/16", "127.97.0.0/16")
        assert chosen_ranges("127.96.0.0/16") == second
        with reserve("service_cidr", "127.96.0.0/16"):
            assert chosen_ranges() == second
        run("ip", "route", "add", "10.0.0.0/8", "dev", "lo")
        assert chosen_ranges() == ("127.29.0.0/16", "172.28.0.0/16", "127.28.0.0/16")


def test_load_balancers_stay_where_the_host_reaches_them() -> None:
    spec = replace(STRICT, service_cidr="10.96.0.0/16")
    assert (spec.load_balancer_range, load_balancer_problems(spec)) == ("127.96.240.0/20", [])


@pytest.mark.parametrize("cidr", ["10.0.0.0/16", "10.244.0.0/16"])
def test_private_cluster_ips_must_not_stand_for_a_used_loopback_range(cidr: str) -> None:
    with pytest.raises(ClusterError, match="which is in use; choose another second byte"):
        validate(replace(STRICT, service_cidr=cidr))


def test_a_cluster_with_private_cluster_ips_cannot_move_to_the_host_network() -> None:
    saved = replace(STRICT, service_cidr="10.96.0.0/16")
    with pytest.raises(ClusterError, match=r"cannot reach this cluster's Service range 10\.96"):
        refuse_unreachable_services(saved, replace(saved, strict=False, rootless_network="host"))


def test_pods_stay_in_a_range_that_the_user_chose() -> None:
    assert private_pod_cidr(replace(LOOPBACK, has_own_pod_cidr=True)) == LOOPBACK.pod_cidr


def test_cidrs_of_stopped_clusters_are_not_reused() -> None:
    with ExitStack() as stack:
        first, sockets = choose(LOOPBACK, (), ())
        for each in sockets:
            each.close()
        second, sockets = choose(LOOPBACK, (), (first.pod_cidr, first.service_cidr))
        for each in sockets:
            stack.enter_context(each)
    assert not {first.pod_cidr, first.service_cidr} & {second.pod_cidr, second.service_cidr}


def test_a_requested_cidr_is_reserved_or_refused() -> None:
    requested = replace(LOOPBACK, pod_cidr="127.7.0.0/16")
    with ExitStack() as stack:
        spec, sockets = choose(requested, ("pod_cidr",), ())
        for each in sockets:
            stack.enter_context(each)
        assert spec.pod_cidr == "127.7.0.0/16"
        with pytest.raises(ClusterError, match=r"--pod-cidr: 127\.7\.0\.0/16 belongs to another"):
            choose(requested, ("pod_cidr",), ())
    reserve("pod_cidr", "127.7.0.0/16").close()  # released when the sockets were closed


def test_load_balancers_use_the_end_of_the_service_cidr_unless_disabled() -> None:
    assert LOOPBACK.load_balancer_range == "127.96.240.0/20"
    off = replace(LOOPBACK, load_balancer=False, load_balancer_cidr="192.0.2.0/28")
    assert (off.load_balancer_range, load_balancer_problems(off)) == ("", [])


def test_a_rootless_load_balancer_range_must_be_in_the_service_network() -> None:
    assert load_balancer_problems(replace(LOOPBACK, load_balancer_cidr="127.96.9.0/24")) == []
    assert load_balancer_problems(replace(LOOPBACK, load_balancer_cidr="192.0.2.0/28")) == [
        "without root, 192.0.2.0/28 must be within the Service range 127.96.0.0/16"
    ]
