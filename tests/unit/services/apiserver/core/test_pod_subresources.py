"""Validation of the ephemeralcontainers and resize subresources of pods."""

from collections.abc import Callable
from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import create, pod_template, refused_update, update

RESOURCES = {"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}}
MAIN = {"name": "main", "image": "a", "resources": RESOURCES}
SIDECAR = {**MAIN, "name": "side", "restartPolicy": "Always"}
ONE = {"name": "one", "image": "x", "targetContainerName": "main"}
E = "spec.ephemeralContainers[0]"


def pod(**spec: Any) -> Json:
    return create("Pod", spec=pod_template(**{"containers": [MAIN], **spec})["spec"])


def debugged(*added: dict[str, Any], **spec: Any) -> Callable[[Json], None]:
    return lambda new: new["spec"].update(ephemeralContainers=list(added), **spec)


def refusal(old: Json, change: Callable[[Json], None]) -> list[str]:
    return refused_update(old, change, subresource="ephemeralcontainers")


def test_ephemeral_containers_are_added_and_nothing_else_changes() -> None:
    one = update(pod(), debugged(ONE, nodeName="other"), subresource="ephemeralcontainers")
    assert [each["name"] for each in one["spec"]["ephemeralContainers"]] == ["one"]
    assert "nodeName" not in one["spec"]
    assert refusal(one, debugged(*one["spec"]["ephemeralContainers"], {**ONE, "name": "two"})) == []


@pytest.mark.parametrize(
    ("added", "said"),
    [
        ({"name": "main", "image": "x"}, f'{E}.name: Duplicate value: "main"'),
        ({**ONE, "targetContainerName": "no"}, f'{E}.targetContainerName: Not found: "no"'),
        (
            {**ONE, "ports": [{"containerPort": 1}]},
            f"{E}.ports: Forbidden: cannot be set for an Ephemeral Container",
        ),
        (
            {**ONE, "resources": {"limits": {"cpu": "1"}}},
            f"{E}.resources: Forbidden: cannot be set for an Ephemeral Container",
        ),
    ],
)
def test_an_ephemeral_container_is_judged(added: dict[str, Any], said: str) -> None:
    assert refusal(pod(), debugged(added)) == [said]


def test_ephemeral_containers_stay_as_they_are() -> None:
    old = update(pod(), debugged(ONE), subresource="ephemeralcontainers")
    path = 'spec.ephemeralContainers: Forbidden: existing ephemeral containers "one" may not be'
    assert refusal(old, debugged()) == [f"{path} removed"]
    assert refusal(old, debugged({**ONE, "image": "y"})) == [f"{path} changed"]


def test_a_pod_that_its_node_runs_of_its_own_accord_is_not_debugged() -> None:
    old = pod(nodeName="n1")
    old["metadata"]["annotations"] = {"kubernetes.io/config.mirror": "x"}
    assert refusal(old, debugged(ONE)) == [
        "[]: Forbidden: static pods do not support ephemeral containers"
    ]


def resized(resources: Json, listed: str = "containers") -> Callable[[Json], None]:
    return lambda new: new["spec"][listed][0].update(resources=resources)


def test_a_resize_changes_resources_and_nothing_else() -> None:
    def change(new: Json) -> None:
        new["spec"]["nodeName"] = "other"
        new["spec"]["containers"][0].update(image="other", resources=wanted)

    old, wanted = pod(), {**RESOURCES, "requests": {"cpu": "700m", "memory": "1Gi"}}
    new = update(old, change, subresource="resize")
    assert new["spec"]["containers"][0] == {**old["spec"]["containers"][0], "resources": wanted}
    assert {**new["spec"], "containers": []} == {**old["spec"], "containers": []}


LARGER = {**RESOURCES, "requests": {**RESOURCES["requests"], "cpu": "700m"}}
WITH_DISK = {**RESOURCES, "requests": {**RESOURCES["requests"], "ephemeral-storage": "1Gi"}}


@pytest.mark.parametrize(
    ("spec", "change", "said"),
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
def test_a_resize_is_judged(spec: Json, change: Callable[[Json], None], said: list[str]) -> None:
    assert refused_update(pod(**spec), change, subresource="resize") == said


WHOLE = {"limits": {"cpu": "2", "memory": "2Gi"}, "requests": {"cpu": "1"}}


def test_the_resources_of_a_pod_as_a_whole_may_change_too() -> None:
    more = {"limits": {"cpu": "3", "memory": "2Gi"}, "requests": {"cpu": "2"}}
    resized = update(
        pod(resources=WHOLE), lambda new: new["spec"].update(resources=more), subresource="resize"
    )
    assert resized["spec"]["resources"]["requests"]["cpu"] == "2"


@pytest.mark.parametrize(
    ("after", "said"),
    [
        (None, "spec.resources: Forbidden: pod-level resources cannot be removed"),
        (
            {**WHOLE, "limits": {"cpu": "2"}},
            "spec.resources.limits: Forbidden: pod-level resource limits cannot be removed",
        ),
    ],
)
def test_what_a_pod_has_as_a_whole_is_not_taken_away(after: Json | None, said: str) -> None:
    def change(new: Json) -> None:
        new["spec"].pop("resources")
        if after is not None:
            new["spec"]["resources"] = after

    assert said in refused_update(pod(resources=WHOLE), change, subresource="resize")
