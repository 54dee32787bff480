"""Scheme: lookup of kinds and resources."""

from pybernetes.machinery.resource import Resource
from pybernetes.schema import scheme
from pybernetes.schema.types import ALL_VERBS, Scalar, Subresource

LOADED = scheme.load()


def test_a_resource_is_found_by_plural_and_by_kind() -> None:
    deployments = LOADED.by_plural("apps", "v1", "deployments")
    assert deployments is not None
    assert deployments is LOADED.by_kind("apps", "v1", "Deployment")
    assert deployments.resource == Resource("apps", "v1", "Deployment", "deployments", True)
    assert (
        deployments.singular,
        deployments.short_names,
        deployments.categories,
        deployments.list_kind,
    ) == (
        "deployment",
        ("deploy",),
        ("all",),
        "DeploymentList",
    )
    assert deployments.verbs == ALL_VERBS
    assert deployments.subresources["scale"] == Subresource(
        "autoscaling", "v1", "Scale", ("get", "patch", "update")
    )


def test_unserved_resource_is_not_found() -> None:
    assert LOADED.by_plural("apps", "v1", "pods") is None
    assert LOADED.by_kind("autoscaling", "v1", "Scale") is None
    assert LOADED.kind("autoscaling", "v1", "Scale") is not None


def test_meta_kinds_are_found_without_a_group() -> None:
    status = LOADED.kind("", "v1", "Status")
    assert status is not None
    assert status.name == "meta.v1.Status"


def test_every_subresource_and_list_has_a_type() -> None:
    for resource_type in LOADED.resources():
        for sub in resource_type.subresources.values():
            assert LOADED.kind(sub.group, sub.version, sub.kind), sub
        if "list" in resource_type.verbs:
            group_version = resource_type.resource.group, resource_type.resource.version
            assert LOADED.kind(*group_version, resource_type.list_kind)


def test_the_core_group_comes_first() -> None:
    assert LOADED.group_versions()[0] == ("", "v1")
    assert ("autoscaling", "v2") in LOADED.group_versions()


def test_inlined_messages_are_flattened() -> None:
    volume = LOADED.types["core.v1.Volume"]
    assert {"name", "emptyDir", "configMap"} <= volume.fields.keys()
    assert "volumeSource" not in volume.fields


def test_fields_carry_kubernetes_numbers_and_rules() -> None:
    ports = LOADED.types["core.v1.ServiceSpec"].fields["ports"]
    assert (ports.number, ports.merge_key, ports.keys) == (1, "port", ("port", "protocol"))
    cluster_ip = LOADED.types["core.v1.ServiceSpec"].fields["clusterIP"]
    assert (cluster_ip.number, cluster_ip.scalar, cluster_ip.has_presence) == (
        3,
        Scalar.STRING,
        False,
    )
