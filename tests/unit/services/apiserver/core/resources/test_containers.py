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
SIDECAR_ONLY = "may not be set for init containers without restartPolicy=Always"
EPHEMERAL = "cannot be set for an Ephemeral Container"
RANGE = "must be between 1 and 65535, inclusive"
NO_POLICY = "must specify restartPolicy when restart rules are used"


def errors(spec: Json) -> list[Cause]:
    return list(validate_containers({"containers": [MAIN], **spec}, "spec", {}))


def invalid_name(field: str, value: str, rule: checks.NameRule) -> Cause:
    return checks.invalid(field, value, *rule(value))


@pytest.mark.parametrize(
    ("container", "expected"),
    [
        (MAIN, []),
        ({"image": "app"}, [checks.required(f"{C}.name")]),
        (
            {"name": "No", "image": "a"},
            [invalid_name(f"{C}.name", "No", names.dns1123_label_errors)],
        ),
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
def test_container_name_image_and_policies_are_validated(
    container: Json, expected: list[Cause]
) -> None:
    assert errors({"containers": [container]}) == expected


def test_pod_requires_a_container() -> None:
    assert errors({"containers": []}) == [checks.required("spec.containers")]


def test_container_names_are_unique_across_the_pod() -> None:
    spec = {
        "containers": [MAIN, MAIN, {"image": "a"}, {"image": "a"}],
        "initContainers": [MAIN, {"name": "first", "image": "a"}],
        "ephemeralContainers": [{"name": "first", "image": "a"}, {"name": "look", "image": "a"}],
    }
    assert errors(spec) == [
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
            [
                invalid_name(f"{C}.ports[{index}].name", "a--b", names.port_name_errors)
                for index in (0, 1)
            ],
        ),
        (
            [{"containerPort": 1, "protocol": "ICMP"}],
            [checks.not_supported(f"{C}.ports[0].protocol", "ICMP", ("SCTP", "TCP", "UDP"))],
        ),
    ],
)
def test_container_ports_are_validated(ports: list[Json], expected: list[Cause]) -> None:
    assert errors({"containers": [{**MAIN, "ports": ports}]}) == expected


def test_host_ports_are_unique_among_concurrent_containers() -> None:
    def with_ports(name: str, *ports: Json) -> Json:
        container_ports = [
            {"containerPort": 1, "hostPort": 80, "protocol": "TCP", **port} for port in ports
        ]
        return {"name": name, "image": "a", "ports": container_ports}

    spec = {
        "containers": [
            with_ports("a", {}),
            with_ports("b", {}, {"hostIP": "10.0.0.1"}, {"protocol": "UDP"}),
        ],
        "initContainers": [with_ports("c", {}), with_ports("d", {}, {})],
    }
    assert errors(spec) == [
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
def test_restart_policy_rules_are_validated(
    listed: str, container: Json, expected: list[Cause]
) -> None:
    path = f"spec.{listed}[0]"
    causes = [Cause(each.field.format(path), each.reason, each.message) for each in expected]
    assert errors({listed: [{"name": "other", "image": "a", **container}]}) == causes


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
                checks.forbidden(f"{INIT}.lifecycle", SIDECAR_ONLY),
                checks.forbidden(f"{INIT}.livenessProbe", SIDECAR_ONLY),
                checks.forbidden(f"{INIT}.readinessProbe", SIDECAR_ONLY),
                checks.forbidden(f"{INIT}.startupProbe", SIDECAR_ONLY),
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
def test_only_sidecar_init_containers_allow_probes_and_hooks(
    container: Json, expected: list[Cause]
) -> None:
    assert errors({"initContainers": [{"name": "init", "image": "a", **container}]}) == expected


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
def test_ephemeral_container_forbids_ports_probes_and_resources(
    container: Json, expected: list[Cause]
) -> None:
    assert (
        errors({"ephemeralContainers": [{"name": "look", "image": "a", **container}]}) == expected
    )


def test_ephemeral_container_forbids_sub_path_mounts() -> None:
    mounts = [
        {"name": "data", "mountPath": "/a", "subPath": "a"},
        {"name": "data", "mountPath": "/b", "subPathExpr": "b"},
        {"name": "data", "mountPath": "/c"},
    ]
    debugger = {"name": "look", "image": "a", "volumeMounts": mounts}
    spec: Any = {"containers": [MAIN], "ephemeralContainers": [debugger]}
    causes = list(validate_containers(spec, "spec", {"data": {"name": "data", "emptyDir": {}}}))
    assert causes == [
        checks.forbidden(f"{E}.volumeMounts[0].subPath", EPHEMERAL),
        checks.forbidden(f"{E}.volumeMounts[1].subPathExpr", EPHEMERAL),
    ]


def test_image_with_surrounding_whitespace_is_rejected() -> None:
    spec = {"containers": [MAIN, {"image": "a "}], "initContainers": [{"image": "\tb"}]}
    text = "must not have leading or trailing whitespace"
    assert list(validate_images(spec, "spec")) == [
        checks.invalid("spec.containers[1].image", "a ", text),
        checks.invalid("spec.initContainers[0].image", "\tb", text),
    ]
