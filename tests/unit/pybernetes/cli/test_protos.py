"""`pybernetes protos DIR` from a checkout; test_packages.py runs it from a wheel."""

from pathlib import Path

import grpc_tools
import pytest
from grpc_tools import protoc

from pybernetes.cli.main import main


@pytest.mark.core
def test_protoc_compiles_the_written_files(tmp_path: Path) -> None:
    out = tmp_path / "new" / "protos"
    assert [main(["protos", str(out)]) for _ in range(2)] == [0, 0]
    files = [str(each) for each in out.rglob("*.proto")]
    assert str(out / "kube/apps/v1.proto") in files
    # protoc locates the well-known protos itself
    standard = Path(grpc_tools.__file__).parent / "_proto"
    flags = [f"-I{out}", f"-I{standard}", f"--descriptor_set_out={tmp_path / 'all.fds'}"]
    assert protoc.main(["protoc", *flags, *files]) == 0


@pytest.mark.parametrize("below", ["", "deeper"])
def test_a_file_in_place_of_the_directory_is_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], below: str
) -> None:
    file = tmp_path / "file"
    file.write_text("kept")
    assert main(["protos", str(file / below)]) == 1
    assert capsys.readouterr().err.endswith(f": {file} is not a directory\n")
    assert file.read_text() == "kept"


def test_an_unwritable_file_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    blocked_path = tmp_path / "kube/apps/v1.proto"
    blocked_path.mkdir(parents=True)
    assert main(["protos", str(tmp_path)]) == 1
    assert capsys.readouterr().err == f"pybernetes: cannot write {blocked_path}: Is a directory\n"
