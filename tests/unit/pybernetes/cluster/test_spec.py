"""ClusterSpec: saving, loading, validation and allowed changes."""

from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.cluster.plan import listeners, processes
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load, save
from pybernetes.cluster.spec_changes import reconcile
from pybernetes.cluster.validation import validate
from pybernetes.machinery import releases


def spec(directory: Path = Path("/data"), **changes: object) -> ClusterSpec:
    cluster_spec = replace(ClusterSpec(data_dir=directory), **changes)
    ports = {name: 10_000 + i for i, name in enumerate(listeners(cluster_spec))}
    return replace(cluster_spec, ports=ports)


def test_a_spec_round_trips_through_save_and_load(tmp_path: Path) -> None:
    saved = spec(tmp_path, stores=3, nodes=2)
    save(saved)
    assert load(tmp_path) == saved


def test_a_cluster_without_a_stored_version_is_kubernetes_1_36(tmp_path: Path) -> None:
    (tmp_path / "cluster.json").write_text('{"format": 1}')
    saved = load(tmp_path)
    assert saved is not None
    assert (saved.kubernetes_version, saved.release_settings) == ("1.36", {})


def test_an_empty_version_does_not_upgrade_a_cluster(tmp_path: Path) -> None:
    saved, desired = (ClusterSpec(tmp_path, kubernetes_version=each) for each in ("1.31", ""))
    assert reconcile(saved, desired, frozenset({"kubernetes_version"})) == saved


def test_a_new_directory_holds_no_cluster(tmp_path: Path) -> None:
    assert load(tmp_path) is None
    assert load(tmp_path / "absent") is None


def test_a_directory_with_unrelated_files_is_refused(tmp_path: Path) -> None:
    (tmp_path / "thesis.doc").touch()
    with pytest.raises(ClusterError, match=r"is not a cluster's data directory.*thesis.doc"):
        load(tmp_path)
    with pytest.raises(ClusterError, match=r"thesis.doc is a file; --data-dir must be a directory"):
        load(tmp_path / "thesis.doc")


@pytest.mark.parametrize(
    ("content", "message"),
    [("{", "is damaged"), ('{"format": 99}', "has format 99, this version reads format 1")],
)
def test_a_damaged_or_newer_cluster_file_is_refused(
    tmp_path: Path, content: str, message: str
) -> None:
    (tmp_path / "cluster.json").write_text(content)
    with pytest.raises(ClusterError, match=message):
        load(tmp_path)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"stores": 2}, "--stores: Invalid value: 2: must be 1, 3 or 5"),
        ({"nodes": 0}, "--nodes: Invalid value: 0: must be 1 to 200"),
        ({"runtime": "vm"}, '--runtime: Unsupported value: "vm"'),
        ({"pod_cidr": "10.0.0.0/24"}, "--pod-cidr: Invalid value: '10.0.0.0/24': must be a /16"),
        ({"service_cidr": "fd00::/112"}, "--service-cidr: Invalid value: 'fd00::/112': the first"),
        ({"service_cidr_ipv6": "10.1.0.0/16"}, "--service-cidr: Invalid value: '10.96.0.0/16,10.1"),
        ({"service_cidr": "x"}, "--service-cidr: Invalid value: 'x'"),
    ],
)
def test_an_invalid_spec_is_refused(changes: dict[str, object], message: str) -> None:
    with pytest.raises(ClusterError) as error:
        validate(replace(ClusterSpec(data_dir=Path("/data")), **changes))
    assert message in str(error.value)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"node_cpu": "0"}, "--node-cpu: Invalid value: '0': must be a quantity from 10m to 4096"),
        ({"node_cpu": "2Gi"}, "--node-cpu: Invalid value: '2Gi'"),
        ({"node_memory": "4"}, "--node-memory: Invalid value: '4': must be a quantity from 128Mi"),
        ({"node_memory": "4GB"}, "--node-memory: Invalid value: '4GB'.* such as 4Gi"),
        ({"node_cpu": "2", "machine": "one"}, "--node-cpu: in a multi-machine cluster"),
        ({"node_cpu": "2", "nodes": 0, "simulated_nodes": 1}, "does not apply to simulated nodes"),
    ],
)
def test_an_unusable_node_size_is_refused(changes: dict[str, object], message: str) -> None:
    with pytest.raises(ClusterError, match=message):
        validate(spec(**changes))


def test_nodes_may_change_between_starts_but_stores_may_not() -> None:
    saved = spec(stores=3, nodes=1)
    assert reconcile(saved, spec(nodes=2), frozenset({"nodes"})).nodes == 2
    assert reconcile(saved, spec(nodes=2), frozenset()).nodes == 1
    with pytest.raises(ClusterError, match="was created with 3, which cannot be changed"):
        reconcile(saved, spec(stores=1), frozenset({"stores"}))


def test_every_process_has_a_unique_name_and_health_address() -> None:
    cluster_spec = spec(stores=3, nodes=2)
    plan = processes(cluster_spec)
    assert [process.name for process in plan] == [
        "store-1",
        "store-2",
        "store-3",
        "apiserver",
        "scheduler",
        "controller",
        "proxy",
        "node-1",
        "node-2",
    ]
    assert len({process.health for process in plan}) == len(plan)


def test_nodes_own_disjoint_pod_networks() -> None:
    cluster_spec = spec(nodes=2)
    assert (cluster_spec.node_cidr(1), cluster_spec.node_ip(1)) == ("10.244.1.0/24", "10.244.1.1")
    assert (cluster_spec.node_cidr(2), cluster_spec.node_ip(2)) == ("10.244.2.0/24", "10.244.2.1")
    assert (cluster_spec.kubernetes_address, cluster_spec.dns_address) == (
        "10.96.0.1",
        "10.96.0.10",
    )


@pytest.mark.parametrize("lifetime", ["9s", "1y", "-1h", "", "87601h"])
def test_a_bad_certificate_lifetime_is_refused(tmp_path: Path, lifetime: str) -> None:
    with pytest.raises(ClusterError, match=f"--certificate-lifetime: Invalid value: {lifetime!r}"):
        validate(ClusterSpec(data_dir=tmp_path, certificate_lifetime=lifetime))


def test_kubeconfig_emptied_by_kind_does_not_block_data_dir_reuse(tmp_path: Path) -> None:
    (tmp_path / "kubeconfig").write_text("apiVersion: v1\nclusters: []\n")
    assert load(tmp_path) is None
    (tmp_path / "kubeconfig").write_text("clusters: [{cluster: {server: https://a}}]\n")
    with pytest.raises(ClusterError, match="contains kubeconfig"):
        load(tmp_path)


@pytest.mark.parametrize(
    ("version", "gates", "switched"),
    [
        ("1.34", "", ()),
        ("", "", (("ContainerStopSignals", False), ("MaxUnavailableStatefulSet", False))),
        ("", "ContainerStopSignals=true", (("MaxUnavailableStatefulSet", False),)),
        ("1.37", "", (("ContainerStopSignals", False),)),
    ],
)
def test_a_strict_cluster_turns_off_the_gates_that_kubernetes_has_off(
    tmp_path, version, gates, switched
):
    spec = ClusterSpec(tmp_path, strict=True, kubernetes_version=version, feature_gates=gates)
    assert spec.release.switched == switched
    passed = filter(None, spec.release_settings.get("feature-gates", "").split(","))
    assert releases.parse(version, [*passed]) == spec.release
