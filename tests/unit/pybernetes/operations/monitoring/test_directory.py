import stat
from pathlib import Path

import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.monitoring.directory import RECORD, Directory, check_path


def write(path: Path, content: bytes) -> list[Path]:
    files = {"token": content, "rules/a.yml": content}
    directory = Directory(path)
    directory.check(files)
    return directory.write(files, private="token")


def test_a_second_run_replaces_only_its_own_unedited_files(
    tmp_path: Path,
) -> None:
    write(tmp_path, b"1")
    (tmp_path / "rules/a.yml").write_bytes(b"edited")
    (tmp_path / "rules/mine.yml").write_bytes(b"mine")
    for content in (b"2", b"3"):
        assert write(tmp_path, content) == [tmp_path / "rules/a.yml"]
    contents = [
        (tmp_path / relative_path).read_bytes()
        for relative_path in ("token", "rules/a.yml", "rules/mine.yml")
    ]
    assert contents == [b"3", b"edited", b"mine"]
    (tmp_path / "rules/a.yml").unlink()
    assert write(tmp_path, b"4") == []
    assert (tmp_path / "rules/a.yml").read_bytes() == b"4"


@pytest.mark.parametrize("name", ["token", "token.partial"])
def test_existing_user_file_or_dangling_symlink_aborts_the_run(tmp_path: Path, name: str) -> None:
    (tmp_path / name).symlink_to(tmp_path / "elsewhere")
    with pytest.raises(ClusterError, match=f"did not write: .*/{name};"):
        write(tmp_path, b"1")
    assert [each.name for each in tmp_path.iterdir()] == [name]


def test_a_run_that_failed_halfway_can_be_repeated(tmp_path: Path) -> None:
    write(tmp_path, b"1")
    (tmp_path / "rules/a.yml.partial").mkdir()
    with pytest.raises(IsADirectoryError):
        write(tmp_path, b"2")
    (tmp_path / "rules/a.yml.partial").rmdir()
    (tmp_path / "token.partial").touch(0o644)
    assert write(tmp_path, b"3") == []
    assert [
        (tmp_path / relative_path).read_bytes() for relative_path in ("token", "rules/a.yml")
    ] == [b"3", b"3"]
    assert stat.S_IMODE((tmp_path / "token").stat().st_mode) == 0o600


def test_corrupt_record_file_is_reported(tmp_path: Path) -> None:
    (tmp_path / RECORD).write_text("[]")
    with pytest.raises(ClusterError, match="is damaged"):
        Directory(tmp_path)


@pytest.mark.parametrize("character", [*"$*?[\\\n\x1b", "\udcff"], ids=ascii)
def test_a_path_with_special_characters_is_refused_with_a_printable_error(character: str) -> None:
    with pytest.raises(ClusterError, match="must not contain") as refused:
        check_path(Path(f"/a{character}b/c"))
    assert str(refused.value).isprintable()
