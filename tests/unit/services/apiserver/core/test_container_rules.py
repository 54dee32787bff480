"""Validation of regular, init and ephemeral containers."""

from typing import Any

import pytest

from pybernetes.machinery import names
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.resources.containers import (
    validate_containers,
    validate_images,
)
from pybernetes.services.apiserver.core.rules import checks

C = "spec.containers[0]"
INIT = "spec.initContainers[0]"
E = "spec.ephemeralContainers[0]"
MAIN = {"name": "main", "image": "app"}
EXEC = {"exec": {"command": ["true"]}}
IN = {"operator": "In", "values": [3]}
ALONE = "may not be set for init containers without restartPolicy=Always"
EPHEMERAL = "cannot be set for an Ephemeral Container"
RANGE = "must be between 1 and 65535, inclusive"
NO_POLICY = "must specify restartPolicy when restart rules are used"


def faults(spec: Json) -> list[Cause]:
    return list(validate_containers({"containers": [MAIN], **spec}, "spec", {}))


def named(field: str, value: str, rule: checks.NameRule) -> Cause:
    return checks.invalid(field, value, *rule(value))


@pytest.mark.parametrize(
    ("container", "expected"),
    [
        (MAIN, []),
        ({"image": "app"}, [checks.required(f"{C}.name")]),
        ({"name": "No", "image": "a"}, [named(f"{C}.name", "No", names.dns1123_label)]),
        ({"name": "main"}, [checks.required(f"{C}.image")]),
        ({**MAIN, "image": " padded "}, []),
        ({**MAIN, "terminationMessagePolicy": "FallbackToLogsOnError"}, []),
        (
            {**MAIN, "terminationMessagePolicy": "Never"},
            [
                checks.not_supported(
                    f"{C}.terminationMessagePolicy", "Never", ("File", "FallbackToLogsOnError")
                )
            ],
        ),
        ({**MAIN, "imagePullPolicy": "Never"}, []),
        (
            {**MAIN, "imagePullPolicy": "Often"},
            [
                checks.not_supported(
                    f"{C}.imagePullPolicy", "Often", ("Always", "IfNotPresent", "Never")
                )
            ],
        ),
        ({**MAIN, "restartPolicy": "OnFailure"}, []),
        (
            {**MAIN, "restartPolicy": "Sometimes"},
            [
                checks.not_supported(
                    f"{C}.restartPolicy", "Sometimes", ("Always", "Never", "OnFailure")
                )
            ],
        ),
    ],
)
def test_a_container_says_who_it_is_and_what_it_runs(
    container: Json, expected: list[Cause]
) -> None:
    assert faults({"containers": [container]}) == expected


def test_a_pod_has_containers() -> None:
    assert faults({"containers": []}) == [checks.required("spec.containers")]


def test_names_are_given_once_in_a_pod() -> None:
    spec = {
        "containers": [MAIN, MAIN, {"image": "a"}, {"image": "a"}],
        "initContainers": [MAIN, {"name": "first", "image": "a"}],
        "ephemeralContainers": [{"name": "first", "image": "a"}, {"name": "look", "image": "a"}],
    }
    assert faults(spec) == [
        checks.duplicate("spec.containers[1].name", "main"),
        checks.required("spec.containers[2].name"),
        checks.required("spec.containers[3].name"),
        checks.duplicate("spec.containers[3].name", ""),
        checks.duplicate(f"{INIT}.name", "main"),
        checks.duplicate(f"{E}.name", "first"),
    ]


@pytest.mark.parametrize(
    ("ports", "expected"),
    [
        ([{"containerPort": 80, "name": "http", "hostPort": 80, "protocol": "TCP"}], []),
        ([{"name": "a"}], [checks.required(f"{C}.ports[0].containerPort")]),
        (
            [{"containerPort": 70000, "hostPort": -1}],
            [
                checks.invalid(
                    f"{C}.ports[0].containerPort",
                    70000,
                    RANGE,
                ),
                checks.invalid(f"{C}.ports[0].hostPort", -1, RANGE),
            ],
        ),
        (
            [{"containerPort": 1, "name": "same"}, {"containerPort": 2, "name": "same"}],
            [checks.duplicate(f"{C}.ports[1].name", "same")],
        ),
        (
            [{"containerPort": 1, "name": "a--b"}, {"containerPort": 2, "name": "a--b"}],
            [named(f"{C}.ports[{index}].name", "a--b", names.port_name) for index in (0, 1)],
        ),
        (
            [{"containerPort": 1, "protocol": "ICMP"}],
            [checks.not_supported(f"{C}.ports[0].protocol", "ICMP", ("SCTP", "TCP", "UDP"))],
        ),
    ],
)
def test_ports_have_a_number_and_perhaps_a_name(ports: list[Json], expected: list[Cause]) -> None:
    assert faults({"containers": [{**MAIN, "ports": ports}]}) == expected


def test_a_port_of_the_host_is_taken_once_by_the_containers_that_run_together() -> None:
    def using(name: str, *ports: Json) -> Json:
        found = [{"containerPort": 1, "hostPort": 80, "protocol": "TCP", **port} for port in ports]
        return {"name": name, "image": "a", "ports": found}

    spec = {
        "containers": [using("a", {}), using("b", {}, {"hostIP": "10.0.0.1"}, {"protocol": "UDP"})],
        "initContainers": [using("c", {}), using("d", {}, {})],
    }
    assert faults(spec) == [
        checks.duplicate("spec.containers[1].ports[0].hostPort", "TCP//80"),
        checks.duplicate("spec.initContainers[0].ports[1].hostPort", "TCP//80"),
    ]


@pytest.mark.parametrize(
    ("container", "expected"),
    [
        (
            {
                "restartPolicy": "Never",
                "restartPolicyRules": [{"action": "Restart", "exitCodes": IN}],
            },
            [],
        ),
        (
            {"restartPolicyRules": [{"action": "RestartAllContainers", "exitCodes": IN}]},
            [checks.required("{}.restartPolicy", NO_POLICY)],
        ),
        (
            {
                "restartPolicy": "Never",
                "restartPolicyRules": [{"action": "Stop"}, {"exitCodes": {"values": [0] * 256}}],
            },
            [
                checks.not_supported(
                    "{}.restartPolicyRules[0].action", "Stop", ("Restart", "RestartAllContainers")
                ),
                checks.required("{}.restartPolicyRules[0].exitCodes", "must be specified"),
                checks.not_supported(
                    "{}.restartPolicyRules[1].action", "", ("Restart", "RestartAllContainers")
                ),
                checks.not_supported(
                    "{}.restartPolicyRules[1].exitCodes.operator", "", ("In", "NotIn")
                ),
                checks.too_many("{}.restartPolicyRules[1].exitCodes.values", 256, 255),
            ],
        ),
        (
            {
                "restartPolicy": "Never",
                "restartPolicyRules": [{"action": "Restart", "exitCodes": IN}] * 21,
            },
            [checks.too_many("{}.restartPolicyRules", 21, 20)],
        ),
    ],
)
@pytest.mark.parametrize("listed", ["containers", "initContainers"])
def test_a_container_may_restart_by_its_own_rules(
    listed: str, container: Json, expected: list[Cause]
) -> None:
    path = f"spec.{listed}[0]"
    placed = [Cause(each.field.format(path), each.reason, each.message) for each in expected]
    assert faults({listed: [{"name": "other", "image": "a", **container}]}) == placed


@pytest.mark.parametrize(
    ("container", "expected"),
    [
        ({"restartPolicy": "Always", "livenessProbe": EXEC, "lifecycle": {"preStop": EXEC}}, []),
        (
            {
                "lifecycle": {},
                "livenessProbe": EXEC,
                "readinessProbe": EXEC,
                "startupProbe": EXEC,
                "restartPolicy": "OnFailure",
            },
            [
                checks.forbidden(f"{INIT}.lifecycle", ALONE),
                checks.forbidden(f"{INIT}.livenessProbe", ALONE),
                checks.forbidden(f"{INIT}.readinessProbe", ALONE),
                checks.forbidden(f"{INIT}.startupProbe", ALONE),
            ],
        ),
        (
            {"restartPolicy": "Always", "readinessProbe": {}},
            [checks.required(f"{INIT}.readinessProbe", "must specify a handler type")],
        ),
        ({"resizePolicy": [{"resourceName": "cpu", "restartPolicy": "NotRequired"}]}, []),
        (
            {"resizePolicy": [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]},
            [
                checks.invalid(
                    f"{INIT}.resizePolicy[0].restartPolicy",
                    "RestartContainer",
                    "must not be set to 'RestartContainer' for non-sidecar initContainers",
                )
            ],
        ),
    ],
)
def test_only_init_containers_that_stay_are_probed(container: Json, expected: list[Cause]) -> None:
    assert faults({"initContainers": [{"name": "init", "image": "a", **container}]}) == expected


@pytest.mark.parametrize(
    ("container", "expected"),
    [
        ({"targetContainerName": "main", "stdin": True, "resources": {}, "ports": []}, []),
        (
            {"targetContainerName": "nobody"},
            [checks.not_found(f"{E}.targetContainerName", "nobody")],
        ),
        (
            {"image": "app "},
            [checks.invalid(f"{E}.image", "app ", "must not have leading or trailing whitespace")],
        ),
        (
            {
                "ports": [{"containerPort": 1}],
                "resources": {"requests": {"cpu": "1"}},
                "resizePolicy": [{"resourceName": "cpu", "restartPolicy": "NotRequired"}],
                "restartPolicy": "Always",
                "restartPolicyRules": [{"action": "Restart", "exitCodes": IN}],
                "livenessProbe": EXEC,
                "readinessProbe": EXEC,
                "startupProbe": EXEC,
                "lifecycle": {"preStop": EXEC},
            },
            [
                checks.forbidden(f"{E}.{key}", EPHEMERAL)
                for key in (
                    "ports",
                    "resources",
                    "resizePolicy",
                    "restartPolicy",
                    "restartPolicyRules",
                    "livenessProbe",
                    "readinessProbe",
                    "startupProbe",
                    "lifecycle",
                )
            ],
        ),
    ],
)
def test_a_container_that_looks_serves_nothing(container: Json, expected: list[Cause]) -> None:
    assert (
        faults({"ephemeralContainers": [{"name": "look", "image": "a", **container}]}) == expected
    )


def test_a_container_that_looks_mounts_whole_volumes() -> None:
    mounts = [
        {"name": "data", "mountPath": "/a", "subPath": "a"},
        {"name": "data", "mountPath": "/b", "subPathExpr": "b"},
        {"name": "data", "mountPath": "/c"},
    ]
    looking = {"name": "look", "image": "a", "volumeMounts": mounts}
    spec: Any = {"containers": [MAIN], "ephemeralContainers": [looking]}
    found = list(validate_containers(spec, "spec", {"data": {"name": "data", "emptyDir": {}}}))
    assert found == [
        checks.forbidden(f"{E}.volumeMounts[0].subPath", EPHEMERAL),
        checks.forbidden(f"{E}.volumeMounts[1].subPathExpr", EPHEMERAL),
    ]


def test_images_of_pods_are_not_padded() -> None:
    spec = {"containers": [MAIN, {"image": "a "}], "initContainers": [{"image": "\tb"}]}
    text = "must not have leading or trailing whitespace"
    assert list(validate_images(spec, "spec")) == [
        checks.invalid("spec.containers[1].image", "a ", text),
        checks.invalid("spec.initContainers[0].image", "\tb", text),
    ]
