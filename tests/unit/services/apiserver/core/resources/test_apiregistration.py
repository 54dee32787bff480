"""Validation of APIServices."""

from typing import Any

import pytest

from .conftest import Validator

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
    ("changes", "messages"),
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
def test_invalid_api_service_reports_all_errors(
    validator: Validator, changes: Tree, messages: list[str]
) -> None:
    assert validator.create_errors(SERVICE, changes) == messages
