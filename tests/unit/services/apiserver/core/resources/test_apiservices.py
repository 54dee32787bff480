"""Validation of APIServices."""

from typing import Any

import pytest

from .conftest import Judge

Tree = dict[str, Any]

SERVICE: Tree = {
    "apiVersion": "apiregistration.k8s.io/v1",
    "kind": "APIService",
    "metadata": {"name": "v1.example.com"},
    "spec": {
        "group": "example.com",
        "version": "v1",
        "groupPriorityMinimum": 100,
        "versionPriority": 10,
    },
}


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        (
            {"metadata.name": "v2.example.com"},
            [
                'metadata.name: Invalid value: "v2.example.com": must be '
                '`spec.version+"."+spec.group`: "v1.example.com"'
            ],
        ),
        (
            {"spec.versionPriority": 5000, "spec.caBundle": "QUJD"},
            [
                "spec.versionPriority: Invalid value: 5000: must be positive and less than 1000",
                'spec.caBundle: Invalid value: "3 bytes": local APIServices may not have a '
                "caBundle",
            ],
        ),
        (
            {"spec.service": {"name": "web"}, "spec.insecureSkipTLSVerify": True},
            ["spec.service.namespace: Required value"],
        ),
    ],
)
def test_bad_ones_are_refused_with_all_that_is_wrong(
    judge: Judge, changes: Tree, said: list[str]
) -> None:
    assert judge.faults(SERVICE, changes) == said
