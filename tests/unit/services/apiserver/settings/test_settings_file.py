"""Configuration files are decoded strictly."""

from pathlib import Path

import pytest

from pybernetes.services.apiserver.settings.settings_file import load

FIELDS = {"list": [{"name": str, "count": int}], "flag": bool}


def read(tmp_path: Path, text: str) -> object:
    file = tmp_path / "settings.yaml"
    file.write_text(text)
    return load(file, "example.org", "Settings", ("v1",), FIELDS)


def test_valid_file_is_loaded(tmp_path: Path) -> None:
    text = "{kind: Settings, apiVersion: example.org/v1, list: [{name: a, count: 1}], flag: true}"
    assert read(tmp_path, text) == {"list": [{"name": "a", "count": 1}], "flag": True}


@pytest.mark.parametrize(
    ("text", "message"),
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
def test_invalid_file_is_rejected(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        read(tmp_path, text)
