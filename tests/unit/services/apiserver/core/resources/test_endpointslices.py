"""Validation of EndpointSlices and Endpoints."""

from typing import Any

import pytest

from .conftest import Validator

Tree = dict[str, Any]

SLICE: Tree = {
    "apiVersion": "discovery.k8s.io/v1",
    "kind": "EndpointSlice",
    "addressType": "IPv4",
    "endpoints": [{"addresses": ["10.0.0.7"]}],
    "ports": [{"port": 80}],
}
ENDPOINTS: Tree = {
    "apiVersion": "v1",
    "kind": "Endpoints",
    "subsets": [{"addresses": [{"ip": "10.0.0.7"}], "ports": [{"port": 80}]}],
}
FIRST = "endpoints[0]"


@pytest.mark.parametrize(
    ("good", "changes", "messages"),
    [
        (
            SLICE,
            {"addressType": "Pigeon"},
            ['addressType: Unsupported value: "Pigeon": supported values: "FQDN", "IPv4", "IPv6"'],
        ),
        (
            SLICE,
            {"ports": [{"name": "a"}, {"name": "a", "protocol": "ICMP"}], FIRST: {}},
            [
                'ports[1].name: Duplicate value: "a"',
                'ports[1].protocol: Unsupported value: "ICMP": supported values: "SCTP", "TCP", '
                '"UDP"',
                f"{FIRST}.addresses: Required value: must contain at least 1 address",
            ],
        ),
        (
            SLICE,
            {f"{FIRST}.addresses": ["169.254.1.1", "010.0.0.1"]},
            [
                f'{FIRST}.addresses[0]: Invalid value: "169.254.1.1": may not be in the link-local '
                "range (169.254.0.0/16, fe80::/10)",
                f'{FIRST}.addresses[1]: Invalid value: "010.0.0.1": must not have leading 0s',
            ],
        ),
        (
            SLICE,
            {"addressType": "FQDN", f"{FIRST}.addresses": ["localhost"]},
            [
                f'{FIRST}.addresses[0]: Invalid value: "localhost": should be a domain with at '
                "least two segments separated by dots"
            ],
        ),
        (
            SLICE,
            {f"{FIRST}.hints": {"forZones": [{"name": "a"}] * 2}},
            [f'{FIRST}.hints.forZones[1].name: Duplicate value: "a"'],
        ),
        (
            ENDPOINTS,
            {"subsets[0]": {"ports": [{"port": 80}, {"name": "b", "port": 0}]}},
            [
                "subsets[0]: Required value: must specify `addresses` or `notReadyAddresses`",
                "subsets[0].ports[0].name: Required value",
                "subsets[0].ports[1].port: Invalid value: 0: must be between 1 and 65535, "
                "inclusive",
            ],
        ),
    ],
)
def test_invalid_object_reports_all_errors_in_order(
    validator: Validator, good: Tree, changes: Tree, messages: list[str]
) -> None:
    assert validator.create_errors(good, {}) == []
    assert validator.create_errors(good, changes) == messages


def test_label_change_increments_the_endpoint_slice_generation(validator: Validator) -> None:
    created = validator.create(SLICE)
    assert (
        validator.update(created, {"metadata.annotations": {"a": "b"}})["metadata"]["generation"]
        == 1
    )
    assert validator.update(created, {"metadata.labels": {"a": "b"}})["metadata"]["generation"] == 2
