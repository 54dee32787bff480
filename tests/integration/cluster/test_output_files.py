"""A command replaces an output file only if that has the command's own kind of output."""

import pytest

from pybernetes.cli.main import main
from pybernetes.services.store.backup import snapshot_cli
from tests.support.image_layers import Entry, archive, layer
from tests.support.local_cluster import PYBERNETES, run

NOTES = "my notes\n"


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYBERNETES_DATA_DIR", str(tmp_path / "data"))
    monkeypatch.setenv("PYBERNETES_IMAGE_STORE", str(tmp_path / "images"))
    (tmp_path / "Dockerfile").write_text("FROM scratch\nCOPY Dockerfile /\n")
    (tmp_path / "notes").write_text(NOTES)
    return tmp_path


@pytest.mark.parametrize(
    ("program", "words"),
    [
        (main, "build --output notes ."),
        (main, "build -t app:1 --iidfile notes ."),
        (main, "explore --junit notes . -- true"),
        (snapshot_cli.main, "save --endpoint 127.0.0.1:1 notes"),
    ],
)
def test_another_file_is_kept(project, capsys, program, words):
    assert program(words.split()) != 0
    assert "the file exists, and is not a" in capsys.readouterr().err
    assert (project / "notes").read_text() == NOTES


def test_a_build_replaces_its_earlier_outputs(project):
    (project / "image.tar").write_bytes(archive("old:1", layer(Entry("a"))))
    ids = []
    for number in range(2):
        (project / "Dockerfile").write_text(f"FROM scratch\nENV BUILD={number}\n")
        run(PYBERNETES, "build", "--output=image.tar", "--iidfile=id", ".")
        ids.append((project / "id").read_text())
    assert len(set(ids)) == 2
