"""Validation of a container's env and envFrom."""

import pytest

from pybernetes.machinery import names
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.resources.containers import validate_files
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


def named(field: str, value: str, rule: checks.NameRule) -> Cause:
    return checks.invalid(field, value, *rule(value))


def faults(variable: Json) -> list[Cause]:
    return list(validate_environment({"env": [{"name": "X", **variable}]}, "c"))


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("PATH", []),
        ("1 odd-but.printable!", []),
        ("", [checks.required("c.env[0].name")]),
        ("a=b", [named("c.env[0].name", "a=b", names.env_var_name)]),
    ],
)
def test_a_variable_has_a_printable_name(name: str, expected: list[Cause]) -> None:
    assert faults({"name": name}) == expected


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
                named(f"{V}.secretKeyRef.name", "", names.dns1123_subdomain),
                checks.required(f"{V}.secretKeyRef.key"),
            ],
        ),
        (
            {"valueFrom": {"configMapKeyRef": {"name": "a", "key": "b c"}}},
            [named(f"{V}.configMapKeyRef.key", "b c", names.config_key)],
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
                named(f"{V}.fileKeyRef.key", "=", names.env_var_name),
                named(f"{V}.fileKeyRef.volumeName", "A", names.dns1123_label),
                checks.invalid(f"{V}.fileKeyRef.path", "../a", "must not contain '..'"),
            ],
        ),
    ],
)
def test_a_value_is_given_or_taken_from_one_source(variable: Json, expected: list[Cause]) -> None:
    assert faults(variable) == expected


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
            [named(f"{V}.fieldRef", "a b", names.qualified_name)],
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
def test_a_field_of_the_pod_is_one_of_few(reference: Json, expected: list[Cause]) -> None:
    assert faults({"valueFrom": {"fieldRef": reference}}) == expected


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
def test_an_amount_is_shown_in_known_units(reference: Json, expected: list[Cause]) -> None:
    assert list(validate_resource_reference(reference, "f")) == expected
    placed = faults({"valueFrom": {"resourceFieldRef": reference}})
    assert [each.message for each in placed] == [each.message for each in expected]


def test_a_file_says_whose_amount_it_shows() -> None:
    found = validate_resource_reference({"resource": "limits.cpu"}, "f", is_file=True)
    assert list(found) == [checks.required("f.containerName")]


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ({"prefix": "A_", "configMapRef": {"name": "a"}}, []),
        ({"secretRef": {"name": "prefix-"}}, []),
        (
            {"prefix": "=", "secretRef": {"name": "a"}},
            [named("c.envFrom[0].prefix", "=", names.env_var_name)],
        ),
        (
            {},
            [checks.invalid("c.envFrom", "", "must specify one of: `configMapRef` or `secretRef`")],
        ),
        (
            {"configMapRef": {}, "secretRef": {"name": "A"}},
            [
                checks.required("c.envFrom[0].configMapRef.name"),
                named("c.envFrom[0].secretRef.name", "A", names.dns1123_subdomain),
                checks.invalid("c.envFrom", "", TOO_MANY),
            ],
        ),
    ],
)
def test_all_values_of_one_object_are_taken(source: Json, expected: list[Cause]) -> None:
    assert list(validate_environment({"envFrom": [source]}, "c")) == expected


def test_files_with_variables_lie_in_empty_directories() -> None:
    def taking(volume: str) -> Json:
        source = {"fileKeyRef": {**FILE, "volumeName": volume}}
        return {"name": volume, "env": [{"name": "X", "valueFrom": source}]}

    spec = {
        "volumes": [{"name": "out", "emptyDir": {}}, {"name": "host", "hostPath": {"path": "/"}}],
        "containers": [taking("out"), taking("host")],
        "initContainers": [taking("none")],
    }
    place = "env[0].valueFrom.fileKeyRef.volumeName"
    assert list(validate_files(spec, "spec")) == [
        checks.not_found(f"spec.initContainers[0].{place}", "none"),
        checks.invalid(
            f"spec.containers[1].{place}", "host", "referenced volume must be of type emptyDir"
        ),
    ]
