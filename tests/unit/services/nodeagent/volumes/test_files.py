import pytest

from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.services.nodeagent.core.volumes.kinds import Local
from pybernetes.services.nodeagent.volumes import files


@pytest.mark.needs("root")
def test_fs_group_reaches_a_local_pv_whose_path_is_a_symlink(tmp_path):
    disk = tmp_path / "disk"
    disk.mkdir()
    (disk / "file").touch()
    link = tmp_path / "link"
    link.symlink_to(disk)
    files.prepare(tmp_path / "pod", [Local("data", str(link))], 1234, owners=REAL_OWNERS)
    assert [path.stat().st_gid for path in (disk, disk / "file")] == [1234, 1234]
