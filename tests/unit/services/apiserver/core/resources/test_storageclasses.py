"""Validation of StorageClasses, CSIDrivers, CSINodes and VolumeAttachments."""

from typing import Any

import pytest

from .conftest import Validator

Tree = dict[str, Any]

CLASS: Tree = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "provisioner": "example.com/disk",
    "parameters": {"type": "fast"},
}
ATTRIBUTES: Tree = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "VolumeAttributesClass",
    "driverName": "example.com",
    "parameters": {"iops": "7"},
}
ATTACHMENT: Tree = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "VolumeAttachment",
    "spec": {
        "attacher": "example.com",
        "nodeName": "n1",
        "source": {"persistentVolumeName": "pv"},
    },
}
DRIVER: Tree = {"apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "spec": {}}
NODE: Tree = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "CSINode",
    "spec": {"drivers": [{"name": "example.com", "nodeID": "7"}]},
}


@pytest.mark.parametrize(
    ("good", "changes", "messages"),
    [
        (
            CLASS,
            {"provisioner": None, "reclaimPolicy": "Recycle", "volumeBindingMode": "Later"},
            [
                "provisioner: Required value",
                'reclaimPolicy: Unsupported value: "Recycle": supported values: "Delete", "Retain"',
                'volumeBindingMode: Unsupported value: "Later": supported values: "Immediate", '
                '"WaitForFirstConsumer"',
            ],
        ),
        (
            CLASS,
            {"allowedTopologies": [{"matchLabelExpressions": [{"key": "zone", "values": []}]}]},
            ["allowedTopologies[0].matchLabelExpressions[0].values: Required value"],
        ),
        (
            ATTRIBUTES,
            {"parameters": None},
            ["parameters: Required value: must contain at least one key/value pair"],
        ),
        (
            ATTACHMENT,
            {"spec.source": {}},
            [
                "spec.source: Required value: must specify exactly one of inlineVolumeSpec and "
                "persistentVolumeName"
            ],
        ),
        (
            DRIVER,
            {
                "spec.fsGroupPolicy": "Some",
                "spec.tokenRequests": [{"audience": "a", "expirationSeconds": 5}],
                "spec.nodeAllocatableUpdatePeriodSeconds": 5,
            },
            [
                'spec.fsGroupPolicy: Unsupported value: "Some": supported values: "File", "None", '
                '"ReadWriteOnceWithFSType"',
                "spec.tokenRequests[0].expirationSeconds: Invalid value: 5: may not specify a "
                "duration less than 10 minutes",
                "spec.nodeAllocatableUpdatePeriodSeconds: Invalid value: 5: must be greater than "
                "or equal to 10 seconds",
            ],
        ),
        (
            NODE,
            {"spec.drivers[0].nodeID": None, "spec.drivers[0].allocatable": {"count": -1}},
            [
                "spec.drivers[0].nodeID: Required value",
                "spec.drivers[0].allocatable.count: Invalid value: -1: must be greater than or "
                "equal to 0",
            ],
        ),
    ],
)
def test_invalid_object_reports_all_errors_in_order(
    validator: Validator, good: Tree, changes: Tree, messages: list[str]
) -> None:
    assert validator.create_errors(good, {}) == []
    assert validator.create_errors(good, changes) == messages


@pytest.mark.parametrize(
    ("good", "changes", "messages"),
    [
        (CLASS, {"mountOptions": ["ro"], "allowVolumeExpansion": True}, []),
        (
            CLASS,
            {"parameters.type": "slow", "reclaimPolicy": "Retain"},
            [
                'parameters: Invalid value: {"type":"slow"}: field is immutable',
                'reclaimPolicy: Invalid value: "Retain": field is immutable',
            ],
        ),
        (
            ATTRIBUTES,
            {"parameters.iops": "8"},
            ["parameters: Forbidden: updates to parameters are forbidden."],
        ),
        (
            ATTACHMENT,
            {"spec.nodeName": "n2"},
            [
                'spec: Invalid value: {"Attacher":"example.com","Source":{"PersistentVolumeName":'
                '"pv","InlineVolumeSpec":null},"NodeName":"n2"}: field is immutable'
            ],
        ),
        (
            DRIVER,
            {"spec.attachRequired": False},
            ["spec.attachedRequired: Invalid value: false: field is immutable"],
        ),
        (NODE, {"spec.drivers[0].allocatable": {"count": 7}}, []),
        (
            NODE,
            {"spec.drivers[0].nodeID": "8"},
            [
                'spec.drivers: Invalid value: {"Name":"example.com","NodeID":"8","TopologyKeys":'
                'null,"Allocatable":null}: field is immutable'
            ],
        ),
    ],
)
def test_immutable_fields_cannot_change(
    validator: Validator, good: Tree, changes: Tree, messages: list[str]
) -> None:
    assert validator.update_errors(good, changes) == messages


def test_csi_driver_generation_starts_at_the_first_change(validator: Validator) -> None:
    driver = validator.create(DRIVER)
    assert "generation" not in driver["metadata"]
    assert validator.update(driver, {"spec.podInfoOnMount": True})["metadata"]["generation"] == 1
