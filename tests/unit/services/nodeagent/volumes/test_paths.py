"""Creating a hostPath."""

import os
import stat

import pytest

from pybernetes.services.nodeagent.core.volumes.kinds import Host
from pybernetes.services.nodeagent.volumes import paths


@pytest.mark.parametrize("umask", [0o000, 0o077])
def test_new_paths_have_the_kubelets_modes_under_any_umask(tmp_path, umask):
    previous = os.umask(umask)
    try:
        paths.prepare_host_path(
            Host("v", f"{tmp_path}/a/b", "DirectoryOrCreate"), tmp_path / "node"
        )
        paths.prepare_host_path(
            Host("v", f"{tmp_path}/a/b/file", "FileOrCreate"), tmp_path / "node"
        )
    finally:
        os.umask(previous)
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in tmp_path.rglob("*")}
    assert modes == {"a": 0o755, "b": 0o755, "file": 0o644}
