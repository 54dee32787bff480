"""The atomic writer."""

import pytest

from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.services.nodeagent.core.volumes.kinds import File
from pybernetes.services.nodeagent.volumes import atomic


@pytest.mark.needs("root")
def test_the_link_to_a_file_has_the_owner_of_that_file(tmp_path):
    atomic.write(
        tmp_path, [File(path="token", content=b"x", mode=0o600, user=1000)], None, REAL_OWNERS
    )
    assert (tmp_path / "token").lstat().st_uid == (tmp_path / "token").stat().st_uid == 1000


def test_a_mount_point_hides_its_key_and_the_others_are_updated(tmp_path):
    (tmp_path / "nested").mkdir()
    atomic.write(
        tmp_path,
        [File(path=x, content=b"x", mode=0o644) for x in ("nested", "z")],
        None,
        REAL_OWNERS,
    )
    assert ((tmp_path / "nested").is_dir(), (tmp_path / "z").read_text()) == (True, "x")
