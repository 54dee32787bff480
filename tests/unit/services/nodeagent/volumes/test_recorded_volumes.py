"""The owners of volumes are recorded for the tracer, and become real without it."""

import os
import stat
import struct
from pathlib import Path

import pytest

from pybernetes.engine.host import (
    file_worker,
    recorded_volumes,
    volume_owners,
)
from pybernetes.engine.host.owner_keeping import REAL_OWNERS, OwnerKeeping
from pybernetes.linux import ownership_records
from pybernetes.linux.ownership_records import PREFIX, STAT, Ownership
from pybernetes.linux.users import ID_MAX, Ids
from pybernetes.machinery.host_restrictions import APPARMOR
from pybernetes.services.nodeagent.core.volumes.kinds import Local
from pybernetes.services.nodeagent.volumes import files, ownership

pytestmark = [pytest.mark.invariant, pytest.mark.needs("root")]
CAPABILITY = "security.capability"
NET_RAW = struct.pack("<5I", 0x2000001, 1 << 13, 0, 0, 0)
REAL = {".": "0:0:777", "d": "999:998:500", "d/link": "999:998:777", "d/program": "7:8:4111"}
TRACED = OwnerKeeping(traced_because=APPARMOR)


@pytest.fixture
def volume(tmp_path: Path) -> Path:
    return tmp_path / "local-volumes" / "pv"


def mount(volume: Path, group: int | None = None, policy: str = "", owners=REAL_OWNERS) -> None:
    content = Local("data", str(volume), may_create=True)
    files.prepare(
        volume.parents[1] / "volumes" / "pod", [content], group, policy=policy, owners=owners
    )


def write_as_tracer(volume: Path) -> None:
    (volume / "d").mkdir()
    (volume / "d/program").touch()
    (volume / "d/link").symlink_to("/etc")
    ownership_records.write(volume / "d", Ownership(999, 998, stat.S_IFDIR | 0o500))
    ownership_records.write(volume / "d/program", Ownership(7, 8, stat.S_IFREG | 0o4111))
    os.setxattr(volume / "d/program", PREFIX + CAPABILITY, NET_RAW)


def real(volume: Path) -> dict[str, str]:
    found = {str(x.relative_to(volume)): x.lstat() for x in (volume, *volume.rglob("*"))}
    return {k: f"{v.st_uid}:{v.st_gid}:{stat.S_IMODE(v.st_mode):o}" for k, v in found.items()}


def recorded(volume: Path) -> dict[str, bytes]:
    paths = (x for x in (volume, *volume.rglob("*")) if not x.is_symlink())
    with_record = (x for x in paths if STAT in os.listxattr(x))
    return {str(x.relative_to(volume)): os.getxattr(x, STAT) for x in with_record}


def test_the_records_of_a_volume_and_its_clone_become_real(volume: Path) -> None:
    mount(volume, owners=TRACED)
    write_as_tracer(volume)
    file_worker.copy(volume, volume.with_name(".clone"), clone := volume.with_name("clone"))
    for each in (volume, clone):
        mount(each)
        assert (real(each), recorded(each)) == (REAL, {})
        assert os.listxattr(each / "d/program") == [CAPABILITY]
        assert os.getxattr(each / "d/program", CAPABILITY) == NET_RAW
        assert not volume_owners.has_one_owner(each)


@pytest.mark.parametrize("call", ["chown", "setxattr", "chmod", "removexattr"])
@pytest.mark.parametrize("after", range(2))
def test_an_interrupted_conversion_is_repeated(volume: Path, call: str, after: int) -> None:
    mount(volume, owners=TRACED)
    write_as_tracer(volume)
    original = getattr(os, call)
    calls = []

    def killed(*arguments, **options) -> None:
        calls.append(original(*arguments, **options))
        if len(calls) > after:
            raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, call, killed)
        with pytest.raises(KeyboardInterrupt):
            recorded_volumes.realize(volume, Ids(ID_MAX, ID_MAX))
    mount(volume)
    assert (real(volume), recorded(volume)) == (REAL, {})
    assert os.getxattr(volume / "d/program", CAPABILITY) == NET_RAW
    assert not volume_owners.has_one_owner(volume)


def test_without_real_ids_only_the_modes_are_applied(volume: Path) -> None:
    mount(volume, owners=TRACED)
    write_as_tracer(volume)
    recorded_volumes.realize(volume, Ids(0, 0))
    assert real(volume) == {name: f"0:0:{each.split(':')[2]}" for name, each in REAL.items()}


@pytest.mark.parametrize("was_traced", [False, True])
def test_the_records_of_an_isolated_container_never_apply(volume: Path, was_traced: bool) -> None:
    if was_traced:
        mount(volume, owners=TRACED)
    mount(volume)
    write_as_tracer(volume)
    before = real(volume)
    mount(volume)
    mount(volume, owners=TRACED)
    mount(volume)
    assert real(volume) == before
    assert CAPABILITY not in os.listxattr(volume / "d/program")


def test_fs_group_changes_records_and_leaves_older_files_to_every_user(volume: Path) -> None:
    mount(volume)
    (volume / "old").mkdir(0o700)
    mount(volume, owners=TRACED)
    write_as_tracer(volume)
    mount(volume, 5, ownership.ON_ROOT_MISMATCH, owners=TRACED)
    wanted = {".": b"0:5:2777", "d": b"999:5:2770", "d/program": b"7:5:4771"}
    assert (recorded(volume), real(volume)["old"]) == (wanted, "0:0:700")
    ownership_records.write(volume / "d", Ownership(999, 998, stat.S_IFDIR | 0o700))
    mount(volume, 5, ownership.ON_ROOT_MISMATCH, owners=TRACED)
    assert recorded(volume)["d"] == b"999:998:0700"
    mount(volume)
    assert volume_owners.has_one_owner(volume)


def test_an_older_volume_that_its_user_has_closed_is_not_given_to_root(volume: Path) -> None:
    mount(volume)
    volume.chmod(0o700)
    mount(volume, 5, owners=TRACED)
    assert (recorded(volume), real(volume)) == ({}, {".": "0:0:700"})
