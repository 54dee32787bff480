from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pybernetes.cluster.pki.subjects import certificates
from pybernetes.cluster.plan import (
    listeners,
    processes,
    proxy_flags,
    store_metrics_addresses,
)
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.operations.nodes.joining import free_cidr


@pytest.fixture
def spec(tmp_path: Path) -> ClusterSpec:
    base_spec = ClusterSpec(data_dir=tmp_path, stores=3, nodes=2)
    ports = {name: 20_000 + index for index, name in enumerate(listeners(base_spec))}
    return ClusterSpec(data_dir=tmp_path, stores=3, nodes=2, ports=ports)


def test_only_the_apiserver_and_the_probe_are_clients_of_the_store(spec: ClusterSpec) -> None:
    store_users = {each.user for each in certificates(spec) if each.authority == "etcd"}
    assert store_users == {
        "store-1",
        "store-2",
        "store-3",
        "kube-apiserver-etcd-client",
        "kube-etcd-healthcheck-client",
    }


def test_the_store_trusts_only_the_etcd_ca(spec: ClusterSpec) -> None:
    for process in processes(spec):
        ca_flag = next(flag for flag in process.flags if flag.startswith("--tls-ca="))
        directory = spec.pki / "etcd" if process.name.startswith("store-") else spec.pki
        assert ca_flag == f"--tls-ca={directory / 'ca.crt'}"
    (apiserver,) = (each for each in processes(spec) if each.name == "apiserver")
    assert f"--etcd-ca={spec.pki / 'etcd' / 'ca.crt'}" in apiserver.flags


def test_every_certificate_that_a_process_uses_is_issued(spec: ClusterSpec) -> None:
    issued = {
        str(spec.pki / each.authority / f"{each.file_name}.crt") for each in certificates(spec)
    }
    for process in processes(spec):
        used = {
            flag.partition("=")[2]
            for flag in process.flags
            if flag.startswith(("--tls-cert=", "--etcd-cert="))
        }
        assert used
        assert used <= issued


def test_the_api_address_appears_in_certificates_and_flags(spec: ClusterSpec) -> None:
    exposed = replace(spec, api_address="192.0.2.1")
    hosts = {each.file_name: each.hosts for each in certificates(exposed)}
    assert "192.0.2.1" in hosts["apiserver"]
    assert [*certificates(spec)] != [*certificates(exposed)]
    flags = {each.name: each.flags for each in processes(exposed)}
    assert f"--listen=192.0.2.1:{spec.api_port}" in flags["apiserver"]
    assert "--external-ip=192.0.2.1" in flags["node-2"]


@pytest.mark.parametrize(
    ("changes", "endpoint"),
    [
        ({}, "10.244.1.1"),
        ({"api_address": "192.0.2.1"}, "192.0.2.1"),
        ({"nodes": 0}, "127.0.0.1"),
        ({"privileged": False, "rootless_network": "host"}, "127.0.0.1"),
        ({"privileged": False, "rootless_network": "isolated"}, "10.244.1.1"),
    ],
)
def test_the_api_server_advertises_an_address_that_pods_reach(
    spec: ClusterSpec, changes: dict[str, Any], endpoint: str
) -> None:
    spec = replace(spec, **changes)
    (flags,) = (each.flags for each in processes(spec) if each.name == "apiserver")
    assert f"--advertise-address={endpoint}" in flags
    assert sum(flag.endswith(f"listen={endpoint}:6443") for flag in flags) == 1
    assert endpoint in {each.file_name: each.hosts for each in certificates(spec)}["apiserver"]


def test_a_joining_node_gets_a_pod_cidr_outside_the_local_range(spec: ClusterSpec) -> None:
    first = free_cidr(spec, set())
    assert first == "10.244.201.0/24"
    assert free_cidr(spec, {first}) == "10.244.202.0/24"
    with pytest.raises(ClusterError, match="no pod CIDR is left"):
        free_cidr(spec, {spec.node_cidr(number) for number in range(256)})


def test_the_proxy_and_its_cleanup_use_the_same_data_directory(spec: ClusterSpec) -> None:
    (proxy,) = [each for each in processes(spec) if each.name == "proxy"]
    assert f"--data-dir={spec.data_dir}/proxy" in set(proxy.flags) & set(proxy_flags(spec))


def test_store_members_serve_metrics_on_the_loopback_interface(spec: ClusterSpec) -> None:
    address = f"127.0.0.1:{spec.ports['store-2-metrics']}"
    assert store_metrics_addresses(spec)["store-2"] == address
    assert f"--metrics-listen={address}" in processes(spec)[1].flags


def test_a_cluster_of_an_older_version_has_no_store_metrics_ports(spec: ClusterSpec) -> None:
    ports = {name: port for name, port in spec.ports.items() if not name.endswith("-metrics")}
    older = replace(spec, ports=ports)
    assert store_metrics_addresses(older) == {}
    assert [flag for flag in processes(older)[0].flags if "metrics-listen" in flag] == []
