import pytest

from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.services.nodeagent.core.volumes.kinds import Empty, Local
from pybernetes.services.nodeagent.volumes import files
from pybernetes.services.nodeagent.volumes.csi import records


@pytest.mark.needs("root")
def test_fs_group_reaches_a_local_pv_whose_path_is_a_symlink(tmp_path):
    disk = tmp_path / "disk"
    disk.mkdir()
    (disk / "file").touch()
    link = tmp_path / "link"
    link.symlink_to(disk)
    files.prepare(tmp_path / "pod", [Local("data", str(link))], 1234, owners=REAL_OWNERS)
    assert [path.stat().st_gid for path in (disk, disk / "file")] == [1234, 1234]


@pytest.mark.parametrize(
    ("name", "reserved"), [("csi", records.POD_RECORDS), ("mounts", files.MOUNTS)]
)
def test_an_empty_dir_does_not_take_over_a_directory_of_the_node_agent(tmp_path, name, reserved):
    pod_dir = tmp_path / "volumes" / "u"
    agents_file = pod_dir / reserved / "file"
    agents_file.parent.mkdir(parents=True)
    agents_file.touch()
    volume_paths = files.prepare(pod_dir, [Empty(name)], owners=REAL_OWNERS)
    assert [*volume_paths[name].iterdir()] == []
    assert agents_file.exists()
