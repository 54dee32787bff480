"""Invalid apply configurations, with structured-merge-diff's error messages."""

from typing import Any

import pytest

from pybernetes.schema import scheme, typed

TYPES = scheme.load().types
NO_ITEM = ".spec.containers: element 0: associative list with keys may not have"


@pytest.mark.parametrize(
    ("spec", "messages"),
    [
        ({"color": "red"}, [".spec.color: field not declared in schema"]),
        ({"containers": {}}, [".spec.containers: expected list, got &{map[]}"]),
        ({"containers": [3]}, [f"{NO_ITEM} non-map elements"]),
        ({"containers": [None]}, [f"{NO_ITEM} a null element"]),
        ({"nodeSelector": ["a"]}, [".spec.nodeSelector: expected map, got &{[a]}"]),
        (
            {"nodeSelector": {"a": 1}},
            [".spec.nodeSelector.a: expected string, got &value.valueUnstructured{Value:1}"],
        ),
        ({"hostNetwork": "yes"}, [".spec.hostNetwork: expected boolean, got &{yes}"]),
        ({"priority": "high"}, [".spec.priority: expected numeric (int or float), got string"]),
        ({"affinity": "none"}, [".spec.affinity: expected map, got &{none}"]),
        (
            {"containers": [{"image": "a"}, {"image": "b"}]},
            ['.spec.containers: duplicate entries for key [name=""]'],
        ),
        (
            {"containers": [{"name": "a"}, {"name": "b"}, {"name": "a", "tty": 1}]},
            [
                '.spec.containers: duplicate entries for key [name="a"]',
                '.spec.containers[name="a"].tty: expected boolean, got &{1}',
            ],
        ),
        (
            {"containers": [{"name": "a", "args": [1]}]},
            [
                '.spec.containers[name="a"].args[0]: '
                "expected string, got &value.valueUnstructured{Value:1}"
            ],
        ),
        ({"overhead": {"cpu": [1]}}, [".spec.overhead.cpu: expected any scalar, got &{[1]}"]),
    ],
)
def test_schema_violations_are_reported_with_their_path(
    spec: dict[str, Any], messages: list[str]
) -> None:
    assert typed.faults(TYPES["core.v1.Pod"], {"spec": spec}) == messages


def test_lists_inside_atomic_fields_are_validated() -> None:
    endpoints = [{"addresses": ["10.0.0.1", "10.0.0.1"]}]
    (fault,) = typed.faults(TYPES["discovery.v1.EndpointSlice"], {"endpoints": endpoints})
    assert fault == '.endpoints[0].addresses: duplicate entries for key [="10.0.0.1"]'


def test_int_or_string_and_quantity_accept_numbers_and_strings() -> None:
    ports = [{"port": 80, "targetPort": "web"}, {"port": 81, "targetPort": 8080}]
    assert typed.faults(TYPES["core.v1.Service"], {"spec": {"ports": ports}}) == []
    limits = {"cpu": 1, "memory": "1Gi", "storage": 0.5}
    container = {"name": "a", "resources": {"limits": limits}}
    assert typed.faults(TYPES["core.v1.Pod"], {"spec": {"containers": [container]}}) == []


def test_several_errors_are_joined_into_one_message() -> None:
    assert typed.listed(["a"]) == "a"
    assert typed.listed(["a", "b"]) == "errors:\n  a\n  b"
