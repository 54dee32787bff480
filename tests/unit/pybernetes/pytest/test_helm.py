"""Which objects belong to a release that a test has installed."""

import pytest

from pybernetes.machinery.resource import Json
from pybernetes.pytest.helm import is_of_release, namespace_in


@pytest.mark.parametrize(
    ("flags", "namespace"),
    [
        ("--no-hooks -f values.yaml --name-template x", ""),
        ("-n system", "system"),
        ("-n=system", "system"),
        ("--wait --namespace=system --create-namespace", "system"),
    ],
)
def test_the_namespace_is_read_from_the_flags(flags: str, namespace: str) -> None:
    assert namespace_in(["install", "my", "chart", *flags.split()]) == namespace


@pytest.mark.parametrize(
    ("manager", "metadata", "expected"),
    [
        ("helm", {}, True),
        ("helm", {"namespace": "system"}, True),
        ("helm", {"namespace": "other"}, False),
        ("helm", {"annotations": {"meta.helm.sh/release-namespace": "other"}}, False),
        ("kubectl", {}, False),
    ],
)
def test_objects_of_others_are_left_alone(manager: str, metadata: Json, expected: bool) -> None:
    assert is_of_release(metadata | {"managedFields": [{"manager": manager}]}, "system") == expected
