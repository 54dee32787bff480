"""Where a provisioned PV's directory is after its data directory has moved."""

from pathlib import Path

import msgspec
import pytest

from pybernetes.api.core_v1 import PersistentVolume
from pybernetes.services.nodeagent.core.pods.environment import ConfigError
from pybernetes.services.nodeagent.volumes import provisioned

OLD, NEW = (f"{each}/nodes/node-1/local-volumes/pv" for each in ("old", "new"))


def locate(top: Path, *files: str) -> Path:
    for each in files:
        (top / each).parent.mkdir(parents=True, exist_ok=True)
        (top / each).touch()
    tree = {"metadata": {"name": "pv"}, "spec": {"local": {"path": str(top / OLD)}}}
    return provisioned.locate((top / NEW).parents[1], msgspec.convert(tree, PersistentVolume))


@pytest.mark.parametrize("files", [[], [f"{NEW}/a"], [f"{NEW}/a", f"{OLD}/a", "old/cluster.json"]])
def test_a_volume_is_in_the_current_data_directory(tmp_path: Path, files: list[str]) -> None:
    assert locate(tmp_path, *files) == tmp_path / NEW


@pytest.mark.parametrize(
    ("files", "message"),
    [([f"{OLD}/a"], "is missing; move or copy"), ([f"{NEW}/a", f"{OLD}/b"], "has data in both")],
)
def test_data_at_the_old_place_is_not_left_behind(
    tmp_path: Path, files: list[str], message: str
) -> None:
    with pytest.raises(ConfigError, match=message):
        locate(tmp_path, *files)


def test_a_directory_that_has_existed_is_not_created_again(tmp_path: Path) -> None:
    (path := locate(tmp_path)).mkdir(parents=True)
    provisioned.mark_used(path.parents[1])
    path.rmdir()
    with pytest.raises(ConfigError, match="is missing; restore it"):
        locate(tmp_path)
