"""Data directories of named clusters, and their kubeconfig context names."""

from pathlib import Path

import pytest

from pybernetes.cluster import data_dirs
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load, save


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PYBERNETES_DATA_DIR", str(tmp_path))
    return tmp_path


def test_a_named_cluster_has_a_directory_below_home(home: Path) -> None:
    assert data_dirs.directory_of("default") == home
    assert data_dirs.directory_of("ci-7") == home / "clusters" / "ci-7"


@pytest.mark.parametrize("name", ["", "CI", "../x", "-a", "a" * 64])
def test_an_invalid_cluster_name_is_refused(home: Path, name: str) -> None:
    with pytest.raises(ClusterError, match="--name: Invalid value"):
        data_dirs.directory_of(name)


def test_find_lists_all_clusters_including_damaged_ones(home: Path) -> None:
    for name in ("default", "ci-7"):
        save(ClusterSpec(data_dir=data_dirs.directory_of(name)))
    damaged = home / "clusters" / "bad"
    damaged.mkdir()
    (damaged / "cluster.json").write_text("{")
    clusters = [each for each in data_dirs.find() if each.name]
    assert [(each.name, each.spec is not None, each.supervisor) for each in clusters] == [
        ("default", True, None),
        ("bad", False, None),
        ("ci-7", True, None),
    ]


def test_a_home_directory_with_only_named_clusters_is_accepted(home: Path) -> None:
    save(ClusterSpec(data_dir=data_dirs.directory_of("ci-7")))
    assert load(home) is None


def test_every_directory_has_its_own_context_name(home: Path) -> None:
    assert data_dirs.context_of(home) == "pybernetes"
    assert data_dirs.context_of(data_dirs.directory_of("ci-7")) == "pybernetes-ci-7"
    assert data_dirs.context_of(Path("/a/ci-7")) != data_dirs.context_of(Path("/b/ci-7"))


def test_a_cluster_of_an_earlier_release_keeps_its_context_name(home: Path) -> None:
    (home / "cluster.json").write_text('{"format": 1, "name": "ci-7"}')
    assert load(home).context == "pybernetes"
