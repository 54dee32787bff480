"""The shim's check of a subPath that a rootless agent could not bind-mount."""

import os

import pytest

from pybernetes.engine.shim.namespaced.volumes import clone_volume
from pybernetes.engine.spec import ROOT, Mount, Spec, StartError


@pytest.mark.needs("root")
@pytest.mark.parametrize("replaced", ["a", "a/b"])
def test_a_sub_path_that_has_become_a_symlink_is_not_mounted(tmp_path, replaced):
    (source := tmp_path.resolve() / "a" / "b").mkdir(parents=True)
    mount = Mount(str(source), "/b", is_resolved=True)
    os.close(clone_volume(mount, Spec(ROOT)))
    (tmp_path / replaced).rename(tmp_path / "elsewhere")
    (tmp_path / replaced).symlink_to(tmp_path / "elsewhere")
    with pytest.raises(StartError, match="subPath"):
        clone_volume(mount, Spec(ROOT))
