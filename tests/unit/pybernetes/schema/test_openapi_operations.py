"""The OpenAPI operations match those of the official, generated Python client.

The client is newer and covers more groups, so only the operations served here must match.
"""

import inspect
import re
from collections.abc import Iterator

import pytest
from kubernetes import client

from pybernetes.schema import scheme
from pybernetes.schema.openapi_operations import Operation, Path, identifier, names, paths

LOADED = scheme.load()
_WORDS = re.compile(r"(?<=[a-z0-9])([A-Z])|(?<=[A-Z])([A-Z][a-z])")
# path2: the subpath of a proxy URL
_CLIENT_ONLY_PARAMETERS = {
    "self",
    "async_req",
    "shard_selector",
    "path2",
}
_METHODS = (
    "connect_",
    "create_",
    "delete_",
    "list_",
    "patch_",
    "read_",
    "replace_",
)
_NEWER_KINDS = re.compile("cluster_trust_bundle|pod_certificate_request|device_taint_rule")
"""Kinds that the client has from a later Kubernetes version than the supported one."""

_CUSTOM = ("autoscaling.k8s.io", "metrics.k8s.io")
"""Groups that the official client reaches through CustomObjectsApi."""

GROUP_VERSIONS = [place for place in LOADED.group_versions() if place[0] not in _CUSTOM]

NEWER = {f"{verb}_csi_node_status" for verb in ("patch", "read", "replace")}


def snake(text: str) -> str:
    return _WORDS.sub(lambda match: "_" + match.group(0), text).lower()


def operations(group: str, version: str) -> Iterator[tuple[str, Path, Operation]]:
    """Yield each operation with its client method name; the client has no separate watch
    methods.
    """
    prefix, _ = names(group, version)
    for path in paths(LOADED, group, version):
        for operation in path.operations:
            if operation.action not in ("watch", "watchlist"):
                yield snake(operation.id.replace(prefix, "", 1)), path, operation


def client_class(group: str, version: str) -> type:
    api_class: type = getattr(client, names(group, version)[0] + "Api")
    return api_class


def parameters_of(path: Path, operation: Operation) -> set[str]:
    parameter_names = {one.name for one in (*path.parameters, *operation.parameters)}
    if operation.body is not None or operation.action == "patch":
        parameter_names.add("body")
    return {snake(name) for name in parameter_names}


@pytest.mark.core
@pytest.mark.parametrize("place", GROUP_VERSIONS)
def test_operation_parameters_match_the_official_client(place: tuple[str, str]) -> None:
    differences = {}
    official = client_class(*place)
    for name, path, operation in operations(*place):
        client_parameters = set(inspect.signature(getattr(official, name)).parameters)
        expected = {
            one for one in client_parameters if not one.startswith("_")
        } - _CLIENT_ONLY_PARAMETERS
        expected |= {"continue"} & {one.removeprefix("_") for one in client_parameters}
        actual = parameters_of(path, operation)
        if actual != expected:
            differences[operation.id] = actual ^ expected
    assert differences == {}


@pytest.mark.core
@pytest.mark.parametrize("place", GROUP_VERSIONS)
def test_no_operation_of_the_client_is_missing(place: tuple[str, str]) -> None:
    official = {
        name
        for name, _ in inspect.getmembers(client_class(*place), inspect.isfunction)
        if name.startswith(_METHODS) and not name.endswith("_with_http_info")
    }
    missing = official - {name for name, _, _ in operations(*place)} - NEWER
    assert not [name for name in missing if not _NEWER_KINDS.search(name)]


def test_operation_id_prefix_and_tag_come_from_the_group() -> None:
    assert names("rbac.authorization.k8s.io", "v1") == (
        "RbacAuthorizationV1",
        "rbacAuthorization_v1",
    )
    assert names("", "v1") == ("CoreV1", "core_v1")
    assert names("apps") == ("Apps", "apps")
    assert identifier("flowcontrol.apiserver", is_upper=True) == "FlowcontrolApiserver"


def test_identifiers_are_unique() -> None:
    ids = [
        operation.id
        for group, version in LOADED.group_versions()
        for path in paths(LOADED, group, version)
        for operation in path.operations
    ]
    assert len(ids) == len(set(ids))


def test_operations_have_the_right_action_and_kind() -> None:
    by_id = {
        operation.id: operation for path in paths(LOADED, "", "v1") for operation in path.operations
    }
    assert by_id["deleteCoreV1CollectionNamespacedPod"].action == "deletecollection"
    assert by_id["watchCoreV1NamespacedPodList"].action == "watchlist"
    assert by_id["watchCoreV1NamespacedPod"].action == "watch"
    assert by_id["createCoreV1NamespacedPodBinding"].group_version_kind == ("", "v1", "Binding")
    assert by_id["connectCoreV1PostNamespacedPodExec"].action == "connect"
    assert by_id["createCoreV1NamespacedPodEviction"].group_version_kind == (
        "policy",
        "v1",
        "Eviction",
    )
