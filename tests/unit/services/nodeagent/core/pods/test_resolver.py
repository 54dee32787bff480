"""A pod's DNS configuration."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.formats.resolv_conf import Resolver, parse
from pybernetes.services.nodeagent.core.pods.resolver import (
    ResolverResult,
    resolver_of,
)
from pybernetes.services.nodeagent.pods import resolv_conf

NODE = Resolver(("192.0.2.1",), ("corp.example",), ("timeout:1",))
CLUSTER_SEARCHES = ("shop.svc.cluster.local", "svc.cluster.local", "cluster.local")
CLUSTER = Resolver(("10.96.0.10",), (*CLUSTER_SEARCHES, "corp.example"), ("ndots:5",))


def fitted(**spec: Any) -> ResolverResult:
    tree = {"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}
    pod = msgspec.convert(tree, Pod)
    return resolver_of(pod, NODE, "10.96.0.10", "cluster.local", outside_dns_address="10.96.0.0")


def test_resolv_conf_is_parsed_as_by_the_kubelet() -> None:
    text = """# made by hand
search old.example
nameserver 192.0.2.1
  nameserver fe80::1%eth0
nameserver
options ndots:1 timeout:1
search corp.example. .
options ndots:2 rotate
"""
    options = ("ndots:2", "timeout:1", "rotate")
    assert parse(text) == Resolver(("192.0.2.1", "fe80::1%eth0"), ("corp.example",), options)


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, CLUSTER),
        ({"hostNetwork": True}, NODE),
        ({"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"}, CLUSTER),
        ({"dnsPolicy": "Default"}, NODE),
    ],
)
def test_dns_policy_selects_the_cluster_or_node_resolver(spec: Any, expected: Resolver) -> None:
    assert fitted(**spec) == ResolverResult(expected)


def test_dns_config_is_merged_into_the_dns_policy() -> None:
    config = {
        "nameservers": ["192.0.2.1", "192.0.2.9"],
        "searches": ["corp.example", "lab.example"],
        "options": [{"name": "ndots", "value": "1"}, {"name": "edns0"}],
    }
    assert fitted(dnsConfig=config).resolver.options == ("ndots:1", "edns0")
    merged = fitted(dnsPolicy="Default", dnsConfig=config).resolver
    assert merged.text == (
        "search corp.example lab.example\nnameserver 192.0.2.1\nnameserver 192.0.2.9\n"
        "options timeout:1 ndots:1 edns0\n"
    )
    alone = fitted(dnsPolicy="None", dnsConfig={"nameservers": ["192.0.2.9"]}).resolver
    assert alone.text == "nameserver 192.0.2.9\n"


def test_entries_over_the_limits_are_dropped_with_a_warning() -> None:
    servers = [f"192.0.2.{i}" for i in range(2, 6)]
    searches = ["x" * 254, *(f"{i:02}{'y' * 98}" for i in range(30))]
    many = fitted(dnsConfig={"nameservers": servers, "searches": searches})
    assert many.resolver.servers == ("10.96.0.10", "192.0.2.2", "192.0.2.3")
    assert many.resolver.searches == (*CLUSTER.searches, *searches[1:20])
    assert [warning.partition(" limits")[0] for warning in many.warnings] == [
        "Nameserver",
        "Search Line",
    ]


@pytest.mark.parametrize(
    ("outside", "host_network", "has_node_network", "expected"),
    [
        ("10.96.0.0", False, False, ("10.96.0.0", "192.0.2.1")),
        ("10.96.0.0", True, True, ("10.96.0.0", "192.0.2.1")),
        ("10.96.0.0", True, False, ("127.0.1.1", "::1", "192.0.2.1")),
        ("127.96.0.0", False, False, ("127.96.0.0", "192.0.2.1", "127.0.1.1")),
    ],
)
def test_a_loopback_resolver_is_reached_through_the_server_without_services(
    outside, host_network, has_node_network, expected
) -> None:
    spec = {"dnsPolicy": "Default", "hostNetwork": host_network, "containers": []}
    fitted = resolver_of(
        msgspec.convert({"spec": spec}, Pod),
        Resolver(("127.0.1.1", "::1", "192.0.2.1")),
        "10.96.0.10",
        "cluster.local",
        outside_dns_address=outside,
        has_node_network=has_node_network,
    )
    assert fitted == ResolverResult(Resolver(expected))


def test_systemd_resolved_stub_is_replaced_by_its_upstream_servers(tmp_path: Path) -> None:
    config = tmp_path / "resolv.conf"
    upstream = tmp_path / "behind.conf"
    config.write_text("nameserver 127.0.0.53\n")
    upstream.write_text("nameserver 192.0.2.1\n")
    assert resolv_conf.read(config, upstream).servers == ("192.0.2.1",)
    config.write_text("nameserver 192.0.2.2\n")
    assert resolv_conf.read(config, upstream).servers == ("192.0.2.2",)
    assert resolv_conf.read(tmp_path / "absent", upstream) == Resolver()
