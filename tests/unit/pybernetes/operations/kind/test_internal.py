"""The server's address in the kubeconfig for pods."""

from pathlib import Path
from typing import Any

import pytest

from pybernetes.cluster.settings import ISOLATED
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.operations.kind.internal import kubeconfig_tree

ROOTLESS = {"privileged": False, "rootless_network": "host", "pod_cidr": "127.244.0.0/16"}


@pytest.mark.parametrize(
    ("fields", "address", "limit"),
    [
        ({}, "10.244.1.1", ""),
        (ROOTLESS | {"api_address": "192.0.2.1"}, "192.0.2.1", ""),
        (ROOTLESS | {"rootless_network": ISOLATED}, "127.244.1.1", "pods of rootless clusters"),
        (ROOTLESS, "127.0.0.1", "its own pods"),
    ],
)
def test_an_address_that_not_all_pods_reach_gets_a_warning(
    fields: dict[str, Any], address: str, limit: str, tmp_path: Path
) -> None:
    spec = ClusterSpec(tmp_path, **fields)
    spec.pki.mkdir()
    for name in ("ca.crt", "admin.crt", "admin.key"):
        (spec.pki / name).touch()
    warnings: list[str] = []
    tree = kubeconfig_tree(spec, warnings.append)
    assert tree["clusters"][0]["cluster"]["server"] == f"https://{address}:6443"
    assert [f"{limit} reach {address}" in each for each in warnings] == ([True] if limit else [])


@pytest.mark.parametrize(
    ("fields", "cause"), [({"nodes": 0}, "has no node"), ({"runtime": "fake"}, "no network")]
)
def test_a_cluster_without_an_address_for_pods_is_an_error(
    fields: dict[str, Any], cause: str, tmp_path: Path
) -> None:
    with pytest.raises(ClusterError, match=cause):
        kubeconfig_tree(ClusterSpec(tmp_path, **fields), print)
