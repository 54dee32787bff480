"""Validation of the ephemeralcontainers and resize subresources of pods."""

from collections.abc import Callable
from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import create, pod_template, update, update_errors

RESOURCES = {"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}}
MAIN = {"name": "main", "image": "a", "resources": RESOURCES}
SIDECAR = {**MAIN, "name": "side", "restartPolicy": "Always"}
DEBUGGER = {"name": "one", "image": "x", "targetContainerName": "main"}
E = "spec.ephemeralContainers[0]"


def pod(**spec: Any) -> Json:
    return create("Pod", spec=pod_template(**{"containers": [MAIN], **spec})["spec"])


def with_ephemeral(*added: dict[str, Any], **spec: Any) -> Callable[[Json], None]:
    return lambda new: new["spec"].update(ephemeralContainers=list(added), **spec)


def ephemeral_errors(old: Json, change: Callable[[Json], None]) -> list[str]:
    return update_errors(old, change, subresource="ephemeralcontainers")


def test_ephemeral_containers_are_added_and_nothing_else_changes() -> None:
    one = update(
        pod(), with_ephemeral(DEBUGGER, nodeName="other"), subresource="ephemeralcontainers"
    )
    assert [each["name"] for each in one["spec"]["ephemeralContainers"]] == ["one"]
    assert "nodeName" not in one["spec"]
    assert (
        ephemeral_errors(
            one, with_ephemeral(*one["spec"]["ephemeralContainers"], {**DEBUGGER, "name": "two"})
        )
        == []
    )


@pytest.mark.parametrize(
    ("added", "expected"),
    [
        ({"name": "main", "image": "x"}, f'{E}.name: Duplicate value: "main"'),
        ({**DEBUGGER, "targetContainerName": "no"}, f'{E}.targetContainerName: Not found: "no"'),
        (
            {**DEBUGGER, "ports": [{"containerPort": 1}]},
            f"{E}.ports: Forbidden: cannot be set for an Ephemeral Container",
        ),
        (
            {**DEBUGGER, "resources": {"limits": {"cpu": "1"}}},
            f"{E}.resources: Forbidden: cannot be set for an Ephemeral Container",
        ),
    ],
)
def test_added_ephemeral_container_is_validated(added: dict[str, Any], expected: str) -> None:
    assert ephemeral_errors(pod(), with_ephemeral(added)) == [expected]


def test_existing_ephemeral_containers_are_immutable() -> None:
    old = update(pod(), with_ephemeral(DEBUGGER), subresource="ephemeralcontainers")
    path = 'spec.ephemeralContainers: Forbidden: existing ephemeral containers "one" may not be'
    assert ephemeral_errors(old, with_ephemeral()) == [f"{path} removed"]
    assert ephemeral_errors(old, with_ephemeral({**DEBUGGER, "image": "y"})) == [f"{path} changed"]


def test_static_pod_forbids_ephemeral_containers() -> None:
    old = pod(nodeName="n1")
    old["metadata"]["annotations"] = {"kubernetes.io/config.mirror": "x"}
    assert ephemeral_errors(old, with_ephemeral(DEBUGGER)) == [
        "[]: Forbidden: static pods do not support ephemeral containers"
    ]


def resized(resources: Json, list_field: str = "containers") -> Callable[[Json], None]:
    return lambda new: new["spec"][list_field][0].update(resources=resources)


def test_a_resize_changes_resources_and_nothing_else() -> None:
    def change(new: Json) -> None:
        new["spec"]["nodeName"] = "other"
        new["spec"]["containers"][0].update(image="other", resources=desired)

    old = pod()
    desired = {**RESOURCES, "requests": {"cpu": "700m", "memory": "1Gi"}}
    new = update(old, change, subresource="resize")
    assert new["spec"]["containers"][0] == {**old["spec"]["containers"][0], "resources": desired}
    assert {**new["spec"], "containers": []} == {**old["spec"], "containers": []}


LARGER = {**RESOURCES, "requests": {**RESOURCES["requests"], "cpu": "700m"}}
WITH_DISK = {**RESOURCES, "requests": {**RESOURCES["requests"], "ephemeral-storage": "1Gi"}}


@pytest.mark.parametrize(
    ("spec", "change", "expected"),
    [
        ({}, resized({**RESOURCES, "requests": RESOURCES["limits"]}), [
            'spec: Invalid value: "Burstable": Pod QOS Class may not change as a result of '
            "resizing",
        ]),
        ({}, resized({"limits": {"memory": "1Gi"}, "requests": {"cpu": "500m"}}), [
            "spec.containers[0].resources.limits: Forbidden: resource limits cannot be removed",
        ]),
        ({}, resized({**RESOURCES, "limits": {**RESOURCES["limits"], "a.io/gpu": "1"}}), [
            "spec: Forbidden: only cpu and memory resources are mutable",
        ]),
        ({}, lambda new: new["spec"]["containers"].append({"name": "added", "image": "x"}), [
            "spec.containers: Forbidden: containers may not be added or removed on resize",
        ]),
        ({"initContainers": [SIDECAR]}, resized(RESOURCES, "initContainers"), []),
        ({"initContainers": [{**MAIN, "name": "a"}]}, resized(LARGER, "initContainers"), []),
        ({"initContainers": [{**MAIN, "name": "a"}]}, resized(WITH_DISK, "initContainers"), [
            "spec.initContainers[0]: Forbidden: only cpu and memory resources for init or sidecar "
            "containers are mutable",
        ]),
        ({"os": {"name": "windows"}}, resized(RESOURCES), [
            "[]: Forbidden: windows pods cannot be resized",
        ]),
    ],
)  # fmt: skip
def test_resize_is_validated(
    spec: Json, change: Callable[[Json], None], expected: list[str]
) -> None:
    assert update_errors(pod(**spec), change, subresource="resize") == expected


POD_LEVEL = {"limits": {"cpu": "2", "memory": "2Gi"}, "requests": {"cpu": "1"}}


def test_pod_level_resources_can_be_resized() -> None:
    larger = {"limits": {"cpu": "3", "memory": "2Gi"}, "requests": {"cpu": "2"}}
    resized = update(
        pod(resources=POD_LEVEL),
        lambda new: new["spec"].update(resources=larger),
        subresource="resize",
    )
    assert resized["spec"]["resources"]["requests"]["cpu"] == "2"


@pytest.mark.parametrize(
    ("after", "expected"),
    [
        (None, "spec.resources: Forbidden: pod-level resources cannot be removed"),
        (
            {**POD_LEVEL, "limits": {"cpu": "2"}},
            "spec.resources.limits: Forbidden: pod-level resource limits cannot be removed",
        ),
    ],
)
def test_pod_level_resources_cannot_be_removed(after: Json | None, expected: str) -> None:
    def change(new: Json) -> None:
        new["spec"].pop("resources")
        if after is not None:
            new["spec"]["resources"] = after

    assert expected in update_errors(pod(resources=POD_LEVEL), change, subresource="resize")
