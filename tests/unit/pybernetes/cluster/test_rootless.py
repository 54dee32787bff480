"""Which clusters get a rootless pod network, and which addresses are in it."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.cluster import plan, preflight
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load
from pybernetes.cluster.validation import validate
from pybernetes.linux.rootless_network import RootlessNetwork

ISOLATED = ClusterSpec(Path("/data"), privileged=False, rootless_network="isolated")


def users(spec: ClusterSpec) -> list[str]:
    spec = replace(spec, ports=dict.fromkeys(plan.listeners(spec), 1))
    return [each.name for each in plan.processes(spec) if plan.uses_network(each)]


def test_only_the_proxy_and_nodes_use_the_isolated_rootless_network() -> None:
    assert users(replace(ISOLATED, nodes=2)) == ["proxy", "node-1", "node-2"]
    assert users(replace(ISOLATED, privileged=True)) == []
    assert users(replace(ISOLATED, rootless_network="host")) == []


def test_a_cluster_of_an_earlier_release_keeps_the_hosts_network(tmp_path: Path) -> None:
    (tmp_path / "cluster.json").write_text(json.dumps({"format": 1, "privileged": False}))
    spec = load(tmp_path)
    assert spec is not None
    assert users(spec) == []


def test_invalid_rootless_network_settings_are_refused(tmp_path: Path) -> None:
    with pytest.raises(ClusterError, match='--rootless-network: Unsupported value: "own"'):
        validate(replace(ISOLATED, rootless_network="own"))
    with pytest.raises(ClusterError, match="--runtime docker without root cannot"):
        validate(replace(ISOLATED, runtime="docker"))
    with pytest.raises(ClusterError, match="isolated needs CIDRs in 127/8"):
        preflight.check(replace(ISOLATED, data_dir=tmp_path))


def test_the_rootless_network_contains_pod_and_service_ips_but_not_nodes(tmp_path: Path) -> None:
    network = RootlessNetwork.find(tmp_path, "127.244.0.0/16", "127.96.0.0/16")
    assert network is not None
    hosts = ("127.244.2.2", "127.96.0.1", "127.244.2.1", "127.0.0.1", "127.243.1.2", "::1", "web")
    assert [each for each in hosts if network.has(each)] == ["127.244.2.2", "127.96.0.1"]
