"""Validation of PVs and PVCs, and of their updates."""

from collections.abc import Callable
from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import create, create_errors, set_spec, update, update_errors

PVC_SPEC = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
VOLUME = {
    "accessModes": ["ReadWriteOnce"],
    "capacity": {"storage": "1Gi"},
    "hostPath": {"path": "/data"},
}
MODES = '"ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"'
SNAPSHOT = {"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "s"}
ON_ONE = {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["a"]}]}


def claim(**spec: Any) -> Json:
    return create("PersistentVolumeClaim", spec={**PVC_SPEC, **spec})


def bound(size: str = "2Gi", **spec: Any) -> Json:
    """Return a bound PVC that requests 2Gi and has the capacity `size`."""
    resources = {"requests": {"storage": "2Gi"}}
    status = {"phase": "Bound", "capacity": {"storage": size}}
    report = set_status(status)
    return update(claim(resources=resources, volumeName="v", **spec), report, subresource="status")


def set_status(status: Json) -> Callable[[Json], None]:
    return lambda new: new.update(status=status)


def set_size(size: str) -> Callable[[Json], None]:
    return set_spec(resources={"requests": {"storage": size}})


@pytest.mark.parametrize(
    ("spec", "messages"),
    [
        ({}, []),
        ({"accessModes": ["ReadWriteOncePod", "ReadWriteOnce"]}, [
            "accessModes: Forbidden: may not use ReadWriteOncePod with other access modes",
        ]),
        ({"accessModes": ["Write"]}, [
            f'accessModes: Unsupported value: "Write": supported values: {MODES}',
        ]),
        ({"resources": {"requests": {"storage": "0"}}}, [
            'resources[storage]: Invalid value: "0": must be greater than zero',
        ]),
        ({"volumeMode": "Tape"}, [
            'volumeMode: Unsupported value: "Tape": supported values: "Block", "Filesystem"',
        ]),
        ({"dataSourceRef": {"kind": "Other", "name": "a"}}, [
            f"{key}: Invalid value: \"Other\": must be 'PersistentVolumeClaim' when referencing "
            "the default apiGroup"
            for key in ("dataSource", "dataSourceRef")
        ]),
    ],
)  # fmt: skip
def test_pvc_spec_is_validated(spec: Json, messages: list[str]) -> None:
    actual = create_errors("PersistentVolumeClaim", spec={**PVC_SPEC, **spec})
    assert actual == [f"spec.{each}" for each in messages]


def test_data_source_and_data_source_ref_are_mirrored() -> None:
    by_old = claim(dataSource=SNAPSHOT)
    by_new = claim(dataSourceRef=SNAPSHOT)
    assert by_old["spec"] == by_new["spec"]
    assert by_old["spec"]["dataSource"] == by_old["spec"]["dataSourceRef"] == SNAPSHOT
    custom_source = {"apiGroup": "a.io", "kind": "Backup", "name": "b"}
    assert "dataSource" not in claim(dataSource=custom_source)["spec"]


def test_bound_pvc_is_immutable_except_for_expansion() -> None:
    immutable = (
        "spec: Forbidden: spec is immutable after creation except resources.requests and "
        "volumeAttributesClassName for bound claims\n@@ "
    )
    assert update_errors(bound(), set_size("3Gi")) == []
    assert update_errors(claim(), set_spec(volumeName="v")) == []
    assert update_errors(claim(), set_spec(storageClassName="fast")) == []
    for old, change, added in (
        (claim(), set_size("3Gi"), '+      "storage": "3Gi"'),
        (bound(), set_spec(volumeName="w"), '+  "volumeName": "w"'),
        (
            claim(storageClassName="slow"),
            set_spec(storageClassName="a"),
            '+  "storageClassName": "a"',
        ),
    ):
        [message] = update_errors(old, change)
        assert message.startswith(immutable)
        assert added in message


def test_failed_expansion_can_be_reduced_but_must_stay_above_capacity() -> None:
    assert update_errors(bound("1Gi"), set_size("1500Mi")) == []
    assert update_errors(bound("1Gi"), set_size("1Gi")) == [
        "spec.resources.requests.storage: Forbidden: field can not be less than status.capacity"
    ]


@pytest.mark.parametrize(
    ("spec", "messages"),
    [
        ({}, []),
        ({"capacity": None}, [
            "spec.capacity: Required value",
            'spec.capacity: Unsupported value: null: supported values: "storage"',
        ]),
        ({"capacity": {"storage": "-1"}}, [
            'spec.capacity[storage]: Invalid value: "-1": must be greater than zero',
        ]),
        ({"hostPath": None}, ["spec: Required value: must specify a volume type"]),
        ({"nfs": {"server": "s", "path": "/"}}, [
            "spec.nfs: Forbidden: may not specify more than 1 volume type",
        ]),
        ({"hostPath": {"path": "/."}, "persistentVolumeReclaimPolicy": "Recycle"}, [
            "spec.persistentVolumeReclaimPolicy: Forbidden: may not be 'recycle' for a hostPath "
            "mount of '/'",
        ]),
        ({"hostPath": None, "local": {"path": "/a/../b"}}, [
            "spec.local.path: Invalid value: \"/a/../b\": must not contain '..'",
            "spec.nodeAffinity: Required value: Local volume requires node affinity",
        ]),
        ({"hostPath": None, "csi": {"driver": "a.io", "nodeStageSecretRef": {"name": "s"}}}, [
            "spec.csi.volumeHandle: Required value",
        ]),
        ({"nodeAffinity": {}}, [
            "spec.nodeAffinity.required: Required value: must specify required node constraints",
        ]),
        ({"volumeAttributesClassName": "fast"}, [
            "spec.csi: Required value: has to be specified when using volumeAttributesClassName",
        ]),
    ],
)  # fmt: skip
def test_pv_spec_is_validated(spec: Json, messages: list[str]) -> None:
    assert create_errors("PersistentVolume", spec={**VOLUME, **spec}) == messages


def test_pv_source_and_node_affinity_are_immutable() -> None:
    volume = create("PersistentVolume", spec=VOLUME)
    assert update_errors(volume, set_spec(capacity={"storage": "2Gi"})) == []
    assert update_errors(volume, set_spec(hostPath={"path": "/other"})) == [
        "spec.persistentvolumesource: Forbidden: spec.persistentvolumesource is immutable after "
        'creation\n@@ -1,6 +1,6 @@\n {\n   "hostPath": {\n-    "path": "/data",\n'
        '+    "path": "/other",\n     "type": ""\n   }\n }\n'
    ]
    affinity = {"required": {"nodeSelectorTerms": [ON_ONE]}}
    assert update_errors(volume, set_spec(nodeAffinity=affinity)) == []
    pinned = create("PersistentVolume", spec={**VOLUME, "nodeAffinity": affinity})
    [message] = update_errors(pinned, set_spec(nodeAffinity=None))
    assert message == (
        "nodeAffinity: Invalid value: null: field is immutable, except for updating from beta "
        "label to GA"
    )


def test_pv_phase_change_sets_last_phase_transition_time() -> None:
    volume = create("PersistentVolume", spec=VOLUME)
    volume["status"]["lastPhaseTransitionTime"] = "2025-01-01T00:00:00Z"

    def report(new: Json) -> None:
        new["status"]["phase"] = "Available"

    status = update(volume, report, subresource="status")["status"]
    assert status == {"phase": "Available", "lastPhaseTransitionTime": "2026-01-02T03:04:05Z"}


def test_pvc_status_has_valid_amounts_and_resize_states() -> None:
    status = {
        "capacity": {"storage": "-1"},
        "allocatedResources": {"storage": "1Gi", "cpu": "1", "example.com/iops": "1"},
        "allocatedResourceStatuses": {"storage": "Done", "example.com/iops": "NodeResizePending"},
    }
    found = update_errors(claim(), set_status(status), subresource="status")
    assert [each.partition(": supported")[0] for each in found] == [
        "status.capacity[storage]: Invalid value: -1: must be a valid resource quantity",
        'status.allocatedResources: Unsupported value: "cpu"',
        'status.allocatedResourceStatuses: Unsupported value: "storage"',
    ]
