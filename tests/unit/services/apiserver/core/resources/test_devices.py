"""Validation of DRA ResourceClaims, DeviceClasses and ResourceSlices."""

from typing import Any

import pytest

from tests.support.writes import create, update_errors

from .conftest import Validator

Tree = dict[str, Any]

CLAIM: Tree = {
    "apiVersion": "resource.k8s.io/v1",
    "kind": "ResourceClaim",
    "spec": {"devices": {"requests": [{"name": "a", "exactly": {"deviceClassName": "gpu"}}]}},
}
CLASS: Tree = {"apiVersion": "resource.k8s.io/v1", "kind": "DeviceClass", "spec": {}}
SLICE: Tree = {
    "apiVersion": "resource.k8s.io/v1",
    "kind": "ResourceSlice",
    "spec": {
        "driver": "example.com",
        "nodeName": "n",
        "pool": {"name": "n", "generation": 1, "resourceSliceCount": 1},
        "devices": [{"name": "gpu-0"}],
    },
}


def capacity(value: str, **policy: Any) -> Tree:
    return {"value": value, "requestPolicy": policy}


REQUEST = "spec.devices.requests[0]"
UNKNOWN_REQUEST = (
    "must be the name of a request in the claim or the name of a request and a subrequest "
    "separated by '/'"
)


@pytest.mark.parametrize(
    ("good", "changes", "messages"),
    [
        (
            CLAIM,
            {f"{REQUEST}.exactly": None},
            [
                f"{REQUEST}: Required value: exactly one of `exactly` or `firstAvailable` is "
                "required"
            ],
        ),
        (
            CLAIM,
            {f"{REQUEST}.exactly": {"allocationMode": "All", "count": 2}},
            [
                f"{REQUEST}.exactly.deviceClassName: Required value",
                f"{REQUEST}.exactly.count: Invalid value: 2: must not be specified when "
                "allocationMode is 'All'",
            ],
        ),
        (
            CLAIM,
            {
                "spec.devices.constraints": [{"requests": ["b"], "matchAttribute": "model"}],
                "spec.devices.config": [{"requests": ["a/b"]}],
            },
            [
                f'spec.devices.constraints[0].requests[0]: Invalid value: "b": {UNKNOWN_REQUEST}',
                'spec.devices.constraints[0].matchAttribute: Invalid value: "model": a fully '
                "qualified name must be a domain and a name separated by a slash",
                f'spec.devices.config[0].requests[0]: Invalid value: "a/b": {UNKNOWN_REQUEST}',
                "spec.devices.config[0].opaque: Required value",
            ],
        ),
        (
            CLASS,
            {
                "spec.selectors": [{}],
                "spec.config": [{"opaque": {"driver": "example.com", "parameters": {}}}],
            },
            ["spec.selectors[0].cel: Required value"],
        ),
        (
            CLASS,
            {
                "spec.selectors": [
                    {"cel": {"expression": "device.attributes['example.com'].model == 'a'"}},
                    {"cel": {"expression": "device.driver"}},
                    {"cel": {"expression": f"device.driver == '{'a' * 10_240}'"}},
                ]
            },
            [
                'spec.selectors[1].cel.expression: Invalid value: "device.driver": must evaluate '
                "to bool or the unknown type, not string",
                "spec.selectors[2].cel.expression: Too long: may not be more than 10240 bytes",
            ],
        ),
        (
            SLICE,
            {"spec.allNodes": True, "spec.pool.resourceSliceCount": 0},
            [
                "spec.pool.resourceSliceCount: Invalid value: 0: must be greater than zero",
                'spec: Invalid value: "{`nodeName`, `allNodes`}": exactly one of `nodeName`, '
                "`nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required, but multiple "
                "fields are set",
            ],
        ),
        (
            CLASS,
            {"spec.extendedResourceName": "cpu"},
            [
                'spec.extendedResourceName: Invalid value: "cpu": must be a valid extended '
                "resource name"
            ],
        ),
        (
            SLICE,
            {"spec.devices": None, "spec.sharedCounters": [{"name": "gpu"}, {"name": "gpu"}]},
            [
                "spec.sharedCounters[0].counters: Required value",
                "spec.sharedCounters[1].counters: Required value",
                'spec.sharedCounters[1]: Duplicate value: "gpu"',
            ],
        ),
        (
            SLICE,
            {
                "spec.devices[0].capacity": {"memory": {"value": "4Gi", "requestPolicy": {}}},
                "spec.devices[0].bindingConditions": ["ready"],
            },
            [
                "spec.devices[0].capacity[memory].requestPolicy: Forbidden: "
                "allowMultipleAllocations must be true",
                "spec.devices[0].bindingFailureConditions: Invalid value: null: "
                "bindingFailureConditions are required to use bindingConditions",
            ],
        ),
        (
            SLICE,
            {
                "spec.devices[0].allowMultipleAllocations": True,
                "spec.devices[0].capacity": {
                    "a": capacity("4", validValues=["1"]),
                    "b": capacity("4", default="3", validValues=["2", "1", "5"]),
                    "c": capacity(
                        "4", default="2", validRange={"min": "1", "max": "5", "step": "2"}
                    ),
                },
            },
            [
                "spec.devices[0].capacity[a].requestPolicy.default: Required value: required when "
                "validValues is defined",
                'spec.devices[0].capacity[b].requestPolicy.validValues[1]: Invalid value: "1": '
                "values must be sorted in ascending order",
                'spec.devices[0].capacity[b].requestPolicy.validValues[2]: Invalid value: "5": '
                "option is larger than capacity value: 4",
                'spec.devices[0].capacity[b].requestPolicy.validValues: Invalid value: "3": '
                "default value is not valid according to the requestPolicy",
                'spec.devices[0].capacity[c].requestPolicy.validRange.max: Invalid value: "5": max '
                "is larger than capacity value: 4",
                'spec.devices[0].capacity[c].requestPolicy.validRange.step: Invalid value: "2": '
                "value is not a multiple of a given step (2) from (1)",
            ],
        ),
        (
            SLICE,
            {
                "spec.devices": [
                    {"name": "a", "attributes": {"v": {"version": "1"}, "w": {}}},
                    {"name": "a", "taints": [{"key": "k", "effect": "Never"}]},
                ]
            },
            [
                'spec.devices[0].attributes[v].version: Invalid value: "1": must be a string '
                "compatible with semver.org spec 2.0.0",
                'spec.devices[0].attributes[w]: Invalid value: "": exactly one value must be '
                "specified",
                'spec.devices[1].taints[0].effect: Unsupported value: "Never": supported values: '
                '"NoExecute", "NoSchedule", "None"',
                'spec.devices[1]: Duplicate value: "a"',
            ],
        ),
    ],
)
def test_invalid_object_reports_all_errors(
    validator: Validator, good: Tree, changes: Tree, messages: list[str]
) -> None:
    assert validator.create_errors(good, changes) == messages


def test_claim_spec_and_allocation_are_immutable(validator: Validator) -> None:
    allocation = {"allocation": {"devices": {"results": []}}}
    user = {"resource": "pods", "name": "web", "uid": "1"}
    created = validator.create(CLAIM)
    assert validator.stored_update_errors(created, {"status.reservedFor": [user]}, "status") == [
        "status.reservedFor: Forbidden: may not be specified when `allocated` is not set"
    ]
    allocated = validator.update(
        created, {"status": {**allocation, "reservedFor": [user]}}, "status"
    )
    other = {"nodeSelector": {"nodeSelectorTerms": [{}]}}
    assert validator.stored_update_errors(allocated, {"status.allocation": other}, "status")
    [message] = validator.stored_update_errors(allocated, {f"{REQUEST}.name": "b"})
    assert message.startswith("spec: Invalid value: ")


def test_allocation_must_match_the_requests(validator: Validator) -> None:
    allocation = {"request": "b", "driver": "example.com", "pool": "n", "device": "gpu-0"}
    status = {
        "allocation": {"devices": {"results": [allocation]}},
        "devices": [allocation | {"pool": "m"}],
    }
    assert validator.stored_update_errors(
        validator.create(CLAIM), {"status": status}, "status"
    ) == [
        f'status.allocation.devices.results[0].request: Invalid value: "b": {UNKNOWN_REQUEST}',
        'status.devices[0]: Invalid value: "example.com/m/gpu-0": must be an allocated device in '
        "the claim",
    ]


def test_device_taint_gets_time_added(validator: Validator) -> None:
    taint = {"key": "broken", "effect": "NoSchedule"}
    created = validator.create(SLICE, {"spec.devices[0]": {"name": "a", "taints": [taint]}})
    assert created["spec"]["devices"][0]["taints"][0]["timeAdded"] == "2026-01-02T03:04:05Z"


def test_request_defaults_to_one_device(validator: Validator) -> None:
    [request] = validator.create(CLAIM)["spec"]["devices"]["requests"]
    assert (request["exactly"]["allocationMode"], request["exactly"]["count"]) == ("ExactCount", 1)


def test_device_status_is_dropped_on_deallocation(validator: Validator) -> None:
    gpu, disk = (
        {"driver": "example.com", "pool": "n", "device": name} for name in ("gpu-0", "disk-0")
    )
    results = [{**device, "request": "a"} for device in (gpu, disk)]
    status = {"allocation": {"devices": {"results": results}}, "devices": [gpu, disk]}
    allocated = validator.update(validator.create(CLAIM), {"status": status}, "status")
    assert allocated["status"]["devices"] == [gpu, disk]
    deallocated = validator.update(allocated, {"status.allocation": None}, "status")
    assert "devices" not in deallocated["status"]


def test_allocation_config_and_node_selector_are_validated(validator: Validator) -> None:
    allocation = {"devices": {"config": [{"requests": ["b"]}]}, "nodeSelector": {}}
    config = "status.allocation.devices.config[0]"
    assert validator.update_errors(CLAIM, {"status.allocation": allocation}, "status") == [
        f"{config}.source: Required value",
        f'{config}.requests[0]: Invalid value: "b": {UNKNOWN_REQUEST}',
        f"{config}.opaque: Required value",
        "status.allocation.nodeSelector.nodeSelectorTerms: Required value: must have at least one "
        "node selector term",
    ]


def test_slice_node_selector_is_validated(validator: Validator) -> None:
    terms = [{"matchExpressions": [{"key": "a", "operator": "In"}]}]
    changes = {"spec.nodeName": None, "spec.nodeSelector.nodeSelectorTerms": terms}
    assert validator.create_errors(SLICE, changes) == [
        "spec.nodeSelector.nodeSelectorTerms[0].matchExpressions[0].values: Required value: must "
        "be specified when `operator` is 'In' or 'NotIn'"
    ]


@pytest.mark.parametrize(
    ("reported", "errors"),
    [
        ({"data": {"a": 1}, "networkData": {"ips": ["10.0.0.7/24", "2001:db8::1/64"]}}, []),
        ({"networkData": {"ips": ["10.0.0.7"]}}, ["networkData.ips[0]: Invalid value"]),
        ({"networkData": {"ips": ["010.0.0.7/24"]}}, ["networkData.ips[0]: Invalid value"]),
        ({"networkData": {"ips": ["10.0.0.7/24"] * 2}}, ["networkData.ips[1]: Duplicate value"]),
        ({"networkData": {"interfaceName": "a" * 257}}, ["networkData.interfaceName: Too long"]),
        ({"data": [1]}, ["data: Invalid value"]),
        ({"data": {"a": "a" * 11_000}}, ["data: Too long"]),
    ],
)
def test_device_status_is_validated(reported: Tree, errors: list[str]) -> None:
    gpu = {"driver": "example.com", "pool": "n", "device": "gpu-0"}
    allocation = {"devices": {"results": [{**gpu, "request": "a"}]}}
    status = {"allocation": allocation, "devices": [{**gpu, **reported}]}
    claim = create(CLAIM["kind"], CLAIM["apiVersion"], spec=CLAIM["spec"])
    found = update_errors(claim, lambda new: new.update(status=status), subresource="status")
    assert [": ".join(each.split(": ")[:2]) for each in found] == [
        f"status.devices[0].{each}" for each in errors
    ]


@pytest.mark.parametrize(
    ("change", "time_added", "generation"),
    [
        ({}, "2020-01-01T00:00:00Z", 1),
        ({"value": "b"}, "2020-01-01T00:00:00Z", 2),
        ({"effect": "NoExecute"}, "2026-01-02T03:04:05Z", 2),
        ({"effect": "NoExecute", "timeAdded": "2021-01-01T00:00:00Z"}, "2021-01-01T00:00:00Z", 2),
        ({"timeAdded": None}, "2026-01-02T03:04:05Z", 2),
    ],
)
def test_time_added_of_a_rule_follows_its_effect(validator, change, time_added, generation) -> None:
    taint = {"key": "a", "effect": "None", "timeAdded": "2020-01-01T00:00:00Z"}
    rule = {"apiVersion": "resource.k8s.io/v1", "kind": "DeviceTaintRule", "spec": {"taint": taint}}
    new = validator.update(validator.create(rule), {"spec.taint": taint | change})
    assert new["spec"]["taint"]["timeAdded"] == time_added
    assert new["metadata"]["generation"] == generation
