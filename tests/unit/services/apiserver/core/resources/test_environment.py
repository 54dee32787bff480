"""Validation of a container's env and envFrom."""

import pytest

from pybernetes.machinery import names
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.resources.containers import validate_env_file_volumes
from pybernetes.services.apiserver.core.resources.environment import (
    RESOURCES,
    validate_environment,
    validate_resource_reference,
)
from pybernetes.services.apiserver.core.rules import checks

V = "c.env[0].valueFrom"
FIELDS = (
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
)
NO_SOURCE = (
    "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or "
    "`fileKeyRef`"
)
TOO_MANY = "may not have more than one field specified at a time"
BYTES = (
    "only divisor's values 1, 1k, 1M, 1G, 1T, 1P, 1E, 1Ki, 1Mi, 1Gi, 1Ti, 1Pi, 1Ei are supported"
)
KEY = {"name": "settings", "key": "colour"}
FILE = {"volumeName": "out", "path": "result/env", "key": "COLOUR"}


def invalid_name(field: str, value: str, rule: checks.NameRule) -> Cause:
    return checks.invalid(field, value, *rule(value))


def errors(variable: Json) -> list[Cause]:
    return list(validate_environment({"env": [{"name": "X", **variable}]}, "c"))


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("PATH", []),
        ("1 odd-but.printable!", []),
        ("", [checks.required("c.env[0].name")]),
        ("a=b", [invalid_name("c.env[0].name", "a=b", names.env_var_name_errors)]),
    ],
)
def test_env_var_name_must_be_printable(name: str, expected: list[Cause]) -> None:
    assert errors({"name": name}) == expected


@pytest.mark.parametrize(
    ("variable", "expected"),
    [
        ({"value": "x"}, []),
        ({"valueFrom": {"configMapKeyRef": KEY}}, []),
        ({"valueFrom": {}}, [checks.invalid(V, "", NO_SOURCE)]),
        (
            {"value": "x", "valueFrom": {"secretKeyRef": KEY}},
            [checks.invalid(V, "", "may not be specified when `value` is not empty")],
        ),
        (
            {"valueFrom": {"secretKeyRef": KEY, "configMapKeyRef": KEY}},
            [checks.invalid(V, "", TOO_MANY)],
        ),
        (
            {"valueFrom": {"secretKeyRef": {}}},
            [
                invalid_name(f"{V}.secretKeyRef.name", "", names.dns1123_subdomain_errors),
                checks.required(f"{V}.secretKeyRef.key"),
            ],
        ),
        (
            {"valueFrom": {"configMapKeyRef": {"name": "a", "key": "b c"}}},
            [invalid_name(f"{V}.configMapKeyRef.key", "b c", names.config_key_errors)],
        ),
        ({"valueFrom": {"fileKeyRef": FILE}}, []),
        (
            {"valueFrom": {"fileKeyRef": {}}},
            [
                checks.required(f"{V}.fileKeyRef.key"),
                checks.required(f"{V}.fileKeyRef.volumeName"),
                checks.required(f"{V}.fileKeyRef.path"),
            ],
        ),
        (
            {"valueFrom": {"fileKeyRef": {"volumeName": "A", "path": "../a", "key": "="}}},
            [
                invalid_name(f"{V}.fileKeyRef.key", "=", names.env_var_name_errors),
                invalid_name(f"{V}.fileKeyRef.volumeName", "A", names.dns1123_label_errors),
                checks.invalid(f"{V}.fileKeyRef.path", "../a", "must not contain '..'"),
            ],
        ),
    ],
)
def test_env_var_has_a_value_or_exactly_one_source(variable: Json, expected: list[Cause]) -> None:
    assert errors(variable) == expected


def unconvertible(path: str, problem: str) -> Cause:
    return checks.invalid(f"{V}.fieldRef.fieldPath", path, f"error converting fieldPath: {problem}")


@pytest.mark.parametrize(
    ("reference", "expected"),
    [
        *[({"fieldPath": path}, []) for path in (*FIELDS, "spec.host")],
        ({"fieldPath": "metadata.labels['a.b/c']"}, []),
        ({"fieldPath": "metadata.annotations['UPPER/key']"}, []),
        ({"apiVersion": "", "fieldPath": "x"}, [checks.required(f"{V}.fieldRef.apiVersion")]),
        ({}, [checks.required(f"{V}.fieldRef.fieldPath")]),
        (
            {"apiVersion": "v2", "fieldPath": "metadata.name"},
            [unconvertible("metadata.name", "unsupported pod version: v2")],
        ),
        (
            {"fieldPath": "spec.tolerations"},
            [unconvertible("spec.tolerations", "field label not supported: spec.tolerations")],
        ),
        (
            {"fieldPath": "metadata.name['x']"},
            [
                unconvertible(
                    "metadata.name['x']",
                    "field label does not support subscript: metadata.name['x']",
                )
            ],
        ),
        (
            {"fieldPath": "metadata.labels['a b']"},
            [invalid_name(f"{V}.fieldRef", "a b", names.qualified_name_errors)],
        ),
        (
            {"fieldPath": "metadata.labels"},
            [checks.not_supported(f"{V}.fieldRef.fieldPath", "metadata.labels", FIELDS)],
        ),
        (
            {"fieldPath": "status.phase"},
            [checks.not_supported(f"{V}.fieldRef.fieldPath", "status.phase", FIELDS)],
        ),
    ],
)
def test_field_ref_must_be_a_supported_field(reference: Json, expected: list[Cause]) -> None:
    assert errors({"valueFrom": {"fieldRef": reference}}) == expected


@pytest.mark.parametrize(
    ("reference", "expected"),
    [
        *[({"resource": resource, "divisor": "1"}, []) for resource in RESOURCES],
        ({"resource": "limits.cpu", "divisor": "1m"}, []),
        ({"resource": "limits.memory", "divisor": "1Mi"}, []),
        ({"resource": "requests.hugepages-2Mi", "divisor": "1Ki"}, []),
        ({"resource": "limits.memory", "divisor": "0"}, []),
        ({}, [checks.required("f.resource")]),
        ({"resource": "limits.gpu"}, [checks.not_supported("f.resource", "limits.gpu", RESOURCES)]),
        (
            {"resource": "limits.cpu", "divisor": "2"},
            [
                checks.invalid(
                    "f.divisor",
                    "limits.cpu",
                    "only divisor's values 1m and 1 are supported with the cpu resource",
                )
            ],
        ),
        (
            {"resource": "requests.memory", "divisor": "1m"},
            [checks.invalid("f.divisor", "requests.memory", f"{BYTES} with the memory resource")],
        ),
        (
            {"resource": "limits.ephemeral-storage", "divisor": "2Gi"},
            [
                checks.invalid(
                    "f.divisor",
                    "limits.ephemeral-storage",
                    f"{BYTES} with the local ephemeral storage resource",
                )
            ],
        ),
        (
            {"resource": "limits.hugepages-1Gi", "divisor": "3"},
            [
                checks.invalid(
                    "f.divisor", "limits.hugepages-1Gi", f"{BYTES} with the hugepages resource"
                )
            ],
        ),
    ],
)
def test_resource_field_ref_needs_a_supported_resource_and_divisor(
    reference: Json, expected: list[Cause]
) -> None:
    assert list(validate_resource_reference(reference, "f")) == expected
    in_env = errors({"valueFrom": {"resourceFieldRef": reference}})
    assert [each.message for each in in_env] == [each.message for each in expected]


def test_resource_field_ref_in_a_volume_needs_a_container_name() -> None:
    causes = validate_resource_reference({"resource": "limits.cpu"}, "f", is_file=True)
    assert list(causes) == [checks.required("f.containerName")]


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ({"prefix": "A_", "configMapRef": {"name": "a"}}, []),
        ({"secretRef": {"name": "prefix-"}}, []),
        (
            {"prefix": "=", "secretRef": {"name": "a"}},
            [invalid_name("c.envFrom[0].prefix", "=", names.env_var_name_errors)],
        ),
        (
            {},
            [checks.invalid("c.envFrom", "", "must specify one of: `configMapRef` or `secretRef`")],
        ),
        (
            {"configMapRef": {}, "secretRef": {"name": "A"}},
            [
                checks.required("c.envFrom[0].configMapRef.name"),
                invalid_name("c.envFrom[0].secretRef.name", "A", names.dns1123_subdomain_errors),
                checks.invalid("c.envFrom", "", TOO_MANY),
            ],
        ),
    ],
)
def test_env_from_needs_exactly_one_valid_source(source: Json, expected: list[Cause]) -> None:
    assert list(validate_environment({"envFrom": [source]}, "c")) == expected


def test_file_key_ref_must_name_an_empty_dir_volume() -> None:
    def container_reading(volume: str) -> Json:
        source = {"fileKeyRef": {**FILE, "volumeName": volume}}
        return {"name": volume, "env": [{"name": "X", "valueFrom": source}]}

    spec = {
        "volumes": [{"name": "out", "emptyDir": {}}, {"name": "host", "hostPath": {"path": "/"}}],
        "containers": [container_reading("out"), container_reading("host")],
        "initContainers": [container_reading("none")],
    }
    path = "env[0].valueFrom.fileKeyRef.volumeName"
    assert list(validate_env_file_volumes(spec, "spec")) == [
        checks.not_found(f"spec.initContainers[0].{path}", "none"),
        checks.invalid(
            f"spec.containers[1].{path}", "host", "referenced volume must be of type emptyDir"
        ),
    ]
