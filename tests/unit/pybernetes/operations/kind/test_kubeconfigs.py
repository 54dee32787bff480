from pathlib import Path

import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.kind import kubeconfigs


def entries(name: str, **more: object) -> dict:
    sections = {each: [{"name": name, **more}] for each in kubeconfigs.SECTIONS}
    return {"apiVersion": "v1", "kind": "Config", **sections, "current-context": name}


def test_add_and_remove_preserve_other_entries_the_mode_and_symlinks(tmp_path: Path) -> None:
    real = tmp_path / "real"
    link = tmp_path / "link"
    existing = entries("y", values=["1e3", "0o7", "12:30", 6443, 1.5, True, None])
    kubeconfigs.add(real, existing)
    assert real.stat().st_mode & 0o777 == 0o600
    real.chmod(0o640)
    link.symlink_to(real)
    for server in ("old", "new"):
        kubeconfigs.add(link, entries("kind-a", server=server))
    config = kubeconfigs.read(real)
    assert config["clusters"] == [*existing["clusters"], {"name": "kind-a", "server": "new"}]
    assert config["current-context"] == "kind-a"
    kubeconfigs.remove(link, "kind-a")
    del existing["current-context"]
    assert kubeconfigs.read(real) == existing
    assert (link.is_symlink(), real.stat().st_mode & 0o777) == (True, 0o640)
    assert sorted(tmp_path.iterdir()) == [link, real]


@pytest.mark.parametrize("text", ["a: [", "- a", "users: [a]", "users: []\nusers: []"])
def test_a_damaged_file_is_not_overwritten(tmp_path: Path, text: str) -> None:
    (tmp_path / "config").write_text(text)
    with pytest.raises(ClusterError, match="config: "):
        kubeconfigs.add(tmp_path / "config", entries("kind-a"))
    assert [each.read_text() for each in tmp_path.iterdir()] == [text]


def test_target_kubeconfig_is_the_first_existing_file_or_else_the_last(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KUBECONFIG", f"{tmp_path}/a::{tmp_path}/b:{tmp_path}/c")
    assert kubeconfigs.target("") == tmp_path / "c"
    (tmp_path / "b").touch()
    assert kubeconfigs.target("") == tmp_path / "b"
    assert kubeconfigs.target("flag") == Path("flag")
