"""Validation of a container's volumeMounts and volumeDevices."""

import pytest

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.resources.mounts import validate_mounts
from pybernetes.services.apiserver.core.rules import checks

M = "c.volumeMounts"
D = "c.volumeDevices"
VOLUMES: dict[str, Json] = {
    "data": {"name": "data", "emptyDir": {}},
    "more": {"name": "more", "emptyDir": {}},
    "disk": {"name": "disk", "persistentVolumeClaim": {"claimName": "disk"}},
    "new": {"name": "new", "ephemeral": {}},
}
BASE = {"name": "data", "mountPath": "/data"}
RELATIVE = "must be a relative path"
NO_BACKSTEPS = "must not contain '..'"
BLOCK_SOURCE_ONLY = (
    "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode"
)


def errors(**container: object) -> list[Cause]:
    return list(validate_mounts(dict(container), "c", VOLUMES))


@pytest.mark.parametrize(
    ("mounts", "expected"),
    [
        ([BASE, {"name": "data", "mountPath": "/again", "subPath": "a/b"}], []),
        (
            [{}],
            [
                checks.required(f"{M}[0].name"),
                checks.not_found(f"{M}[0].name", ""),
                checks.required(f"{M}[0].mountPath"),
            ],
        ),
        ([{**BASE, "name": "no"}], [checks.not_found(f"{M}[0].name", "no")]),
        (
            [BASE, {"name": "more", "mountPath": "/data"}],
            [checks.invalid(f"{M}[1].mountPath", "/data", "must be unique")],
        ),
        ([{**BASE, "subPath": "/a"}], [checks.invalid(f"{M}.subPath", "/a", RELATIVE)]),
        ([{**BASE, "subPath": "a/../b"}], [checks.invalid(f"{M}.subPath", "a/../b", NO_BACKSTEPS)]),
        ([{**BASE, "subPath": "a..b"}], []),
        ([{**BASE, "subPathExpr": "$(NAME)/x"}], []),
        (
            [{**BASE, "subPathExpr": "/../a", "subPath": "b"}],
            [
                checks.invalid(
                    f"{M}[0].subPathExpr", "/../a", "subPathExpr and subPath are mutually exclusive"
                ),
                checks.invalid(f"{M}.subPathExpr", "/../a", RELATIVE),
                checks.invalid(f"{M}.subPathExpr", "/../a", NO_BACKSTEPS),
            ],
        ),
        ([{**BASE, "mountPropagation": "HostToContainer"}], []),
        (
            [{**BASE, "mountPropagation": "Both"}],
            [
                checks.not_supported(
                    f"{M}.mountPropagation", "Both", ("Bidirectional", "HostToContainer", "None")
                )
            ],
        ),
        (
            [{**BASE, "mountPropagation": "Bidirectional"}],
            [
                checks.forbidden(
                    f"{M}.mountPropagation",
                    "Bidirectional mount propagation is available only to privileged containers",
                )
            ],
        ),
        ([{**BASE, "recursiveReadOnly": "Disabled"}], []),
        ([{**BASE, "recursiveReadOnly": "Enabled", "readOnly": True}], []),
        (
            [{**BASE, "recursiveReadOnly": "IfPossible", "mountPropagation": "HostToContainer"}],
            [
                checks.forbidden(
                    f"{M}.recursiveReadOnly", "may only be specified when readOnly is true"
                ),
                checks.forbidden(
                    f"{M}.recursiveReadOnly",
                    "may only be specified when mountPropagation is None or not specified",
                ),
            ],
        ),
        (
            [{**BASE, "recursiveReadOnly": "Yes"}],
            [
                checks.not_supported(
                    f"{M}.recursiveReadOnly", "Yes", ("Disabled", "Enabled", "IfPossible")
                )
            ],
        ),
    ],
)
def test_volume_mounts_are_validated(mounts: list[Json], expected: list[Cause]) -> None:
    assert errors(volumeMounts=mounts) == expected


def test_privileged_container_may_use_bidirectional_propagation() -> None:
    mounts = [{**BASE, "mountPropagation": "Bidirectional"}]
    assert errors(volumeMounts=mounts, securityContext={"privileged": True}) == []


@pytest.mark.parametrize(
    ("devices", "expected"),
    [
        ([{"name": "disk", "devicePath": "/dev/a"}, {"name": "new", "devicePath": "/dev/b"}], []),
        (
            [{}],
            [
                checks.required(f"{D}[0].name"),
                checks.not_found(f"{D}[0].name", ""),
                checks.required(f"{D}[0].devicePath"),
            ],
        ),
        (
            [{"name": "data", "devicePath": "/dev/a"}],
            [checks.invalid(f"{D}[0].name", "data", BLOCK_SOURCE_ONLY)],
        ),
        (
            [{"name": "disk", "devicePath": "/dev/a"}, {"name": "disk", "devicePath": "/dev/a"}],
            [
                checks.invalid(f"{D}[1].name", "disk", "must be unique"),
                checks.invalid(f"{D}[1].devicePath", "/dev/a", "must be unique"),
            ],
        ),
        (
            [{"name": "disk", "devicePath": "/dev/../a"}],
            [checks.invalid(f"{D}[0].devicePath", "/dev/../a", "can not contain backsteps ('..')")],
        ),
    ],
)
def test_volume_device_must_be_a_pvc_or_ephemeral_volume(
    devices: list[Json], expected: list[Cause]
) -> None:
    assert errors(volumeDevices=devices) == expected


def test_a_volume_is_either_mounted_or_a_device() -> None:
    actual = errors(
        volumeMounts=[{"name": "disk", "mountPath": "/x"}],
        volumeDevices=[{"name": "disk", "devicePath": "/x"}],
    )
    assert actual == [
        checks.invalid(f"{M}[0].name", "disk", "must not already exist in volumeDevices"),
        checks.invalid(
            f"{M}[0].mountPath", "/x", "must not already exist as a path in volumeDevices"
        ),
        checks.invalid(f"{D}[0].name", "disk", "must not already exist in volumeMounts"),
        checks.invalid(
            f"{D}[0].devicePath", "/x", "must not already exist as a path in volumeMounts"
        ),
    ]
