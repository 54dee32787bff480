"""Validation of DRA ResourceClaims, DeviceClasses and ResourceSlices."""

from typing import Any

import pytest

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
IS_NO_REQUEST = (
    "must be the name of a request in the claim or the name of a request and a subrequest "
    "separated by '/'"
)


@pytest.mark.parametrize(
    ("good", "changes", "said"),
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
                f'spec.devices.constraints[0].requests[0]: Invalid value: "b": {IS_NO_REQUEST}',
                'spec.devices.constraints[0].matchAttribute: Invalid value: "model": must include '
                "a domain",
                f'spec.devices.config[0].requests[0]: Invalid value: "a/b": {IS_NO_REQUEST}',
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
def test_bad_ones_are_refused_with_all_that_is_wrong(
    validator: Validator, good: Tree, changes: Tree, said: list[str]
) -> None:
    assert validator.create_errors(good, changes) == said


def test_what_is_claimed_and_what_was_given_stay(validator: Validator) -> None:
    given = {"allocation": {"devices": {"results": []}}}
    user = {"resource": "pods", "name": "web", "uid": "1"}
    made = validator.create(CLAIM)
    assert validator.stored_update_errors(made, {"status.reservedFor": [user]}, "status") == [
        "status.reservedFor: Forbidden: may not be specified when `allocated` is not set"
    ]
    taken = validator.update(made, {"status": {**given, "reservedFor": [user]}}, "status")
    other = {"nodeSelector": {"nodeSelectorTerms": [{}]}}
    assert validator.stored_update_errors(taken, {"status.allocation": other}, "status")
    [said] = validator.stored_update_errors(taken, {f"{REQUEST}.name": "b"})
    assert said.startswith("spec: Invalid value: ")


def test_only_what_was_asked_for_is_given(validator: Validator) -> None:
    given = {"request": "b", "driver": "example.com", "pool": "n", "device": "gpu-0"}
    status = {"allocation": {"devices": {"results": [given]}}, "devices": [given | {"pool": "m"}]}
    assert validator.stored_update_errors(
        validator.create(CLAIM), {"status": status}, "status"
    ) == [
        f'status.allocation.devices.results[0].request: Invalid value: "b": {IS_NO_REQUEST}',
        'status.devices[0]: Invalid value: "example.com/m/gpu-0": must be an allocated device in '
        "the claim",
    ]


def test_a_taint_says_since_when_it_is_there(validator: Validator) -> None:
    taint = {"key": "broken", "effect": "NoSchedule"}
    made = validator.create(SLICE, {"spec.devices[0]": {"name": "a", "taints": [taint]}})
    assert made["spec"]["devices"][0]["taints"][0]["timeAdded"] == "2026-01-02T03:04:05Z"


def test_a_claim_asks_for_one_device_unless_it_says_otherwise(validator: Validator) -> None:
    [request] = validator.create(CLAIM)["spec"]["devices"]["requests"]
    assert (request["exactly"]["allocationMode"], request["exactly"]["count"]) == ("ExactCount", 1)


def test_a_driver_speaks_only_of_devices_that_are_still_given(validator: Validator) -> None:
    gpu, disk = (
        {"driver": "example.com", "pool": "n", "device": name} for name in ("gpu-0", "disk-0")
    )
    results = [{**device, "request": "a"} for device in (gpu, disk)]
    status = {"allocation": {"devices": {"results": results}}, "devices": [gpu, disk]}
    taken = validator.update(validator.create(CLAIM), {"status": status}, "status")
    assert taken["status"]["devices"] == [gpu, disk]
    returned = validator.update(taken, {"status.allocation": None}, "status")
    assert "devices" not in returned["status"]
