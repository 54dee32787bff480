"""Configuration files are decoded strictly."""

from pathlib import Path

import pytest

from pybernetes.services.apiserver.settings_file import load

FIELDS = {"list": [{"name": str, "count": int}], "flag": bool}


def read(tmp_path: Path, text: str) -> object:
    file = tmp_path / "settings.yaml"
    file.write_text(text)
    return load(file, "example.org", "Settings", ("v1",), FIELDS)


def test_a_file_is_read(tmp_path: Path) -> None:
    text = "{kind: Settings, apiVersion: example.org/v1, list: [{name: a, count: 1}], flag: true}"
    assert read(tmp_path, text) == {"list": [{"name": "a", "count": 1}], "flag": True}


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (
            "{kind: Settings, apiVersion: example.org/v2}",
            "expected kind Settings of example.org/v1",
        ),
        ("[", "not YAML"),
        ("[]", "expected an object"),
        (
            "{kind: Settings, apiVersion: example.org/v1, list: [{nome: a}]}",
            r'strict decoding error: unknown field "list\[0\].nome"',
        ),
        (
            "{kind: Settings, apiVersion: example.org/v1, list: [{count: true}]}",
            r"list\[0\].count: expected integer",
        ),
    ],
)
def test_a_file_that_makes_no_sense_is_refused(tmp_path: Path, text: str, said: str) -> None:
    with pytest.raises(ValueError, match=said):
        read(tmp_path, text)
