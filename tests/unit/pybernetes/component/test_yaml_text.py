"""Configuration files and `pyb.apply` read YAML as the API server does."""

from pathlib import Path

import pytest
import yaml

from pybernetes.component import yaml_text
from pybernetes.formats import yaml_values
from pybernetes.testbed.manifests import objects

HEAD = {"apiVersion": "v1", "kind": "ConfigMap"}
TEXT = """apiVersion: v1
kind: ConfigMap
data:
  a: 2024-01-05 10:00:00
  b: 12:30
  9000: grün
  c: =
"""
TREE = HEAD | {"data": {"a": "2024-01-05 10:00:00", "b": "12:30", "9000": "grün", "c": "="}}
JSON = '{\n\t"apiVersion": "v1",\n\t"kind": "ConfigMap"\n}'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    ("text", "tree"),
    [(TEXT, TREE), (TEXT.replace("\n", "\r\n"), TREE), (f"---\n{TEXT}---\n", TREE), (JSON, HEAD)],
    ids=["plain", "crlf", "separators", "json"],
)
def test_file_parses_the_same_in_any_encoding_and_line_ending(
    text: str, tree: object, encoding: str, tmp_path: Path
) -> None:
    (file := tmp_path / "a.yaml").write_bytes(text.encode(encoding))
    assert [yaml_text.read(file)] == list(objects(file)) == list(objects(text)) == [tree]


@pytest.mark.parametrize(
    ("raw", "message"),
    [
        (b"a: 1\nb: [2", "line 3: did not find expected ',' or ']'"),
        (b"a: 1\nb: \0", "line 2: control characters are not allowed"),
        (b"a: 1\nb: gr\xfcn", "line 2: the text is neither UTF-8 nor UTF-16"),
        (b"\na: .inf", "line 2: inf cannot be converted to JSON"),
    ],
)
def test_errors_include_the_line_number(raw: bytes, message: str, tmp_path: Path) -> None:
    (file := tmp_path / "a.yaml").write_bytes(raw)
    with pytest.raises(ValueError, match=f"^not YAML: .*{message}$"):
        yaml_text.read(file)
    with pytest.raises(ValueError, match=f"^{file}: .*{message}$"):
        next(objects(file))


def test_a_configuration_is_one_document_without_duplicate_keys(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match=r'^line 2: key "a" already set in map$'):
        yaml_text.parse("a: 1\na: 2")
    assert yaml_text.parse("a: 1\na: 2", strict=False) == {"a": 2}
    with pytest.raises(ValueError, match=r"^line 3: expected a single document"):
        yaml_text.parse("a: 1\n---\na: 2")
    with pytest.raises(ValueError, match=r"^No such file or directory$"):
        yaml_text.read(tmp_path / "missing.yaml")


def test_manifest_without_objects_is_rejected(tmp_path: Path) -> None:
    (file := tmp_path / "a.yaml").write_text("# nothing\n")
    with pytest.raises(ValueError, match=f"^{file}: no objects to apply$"):
        next(objects(file))
    file.write_text(f"{TEXT}---\nkind: 3\n", "utf-8")
    with pytest.raises(ValueError, match=f"^{file}: line 9: not an object"):
        next(objects(file))


def test_y_and_n_are_booleans_and_are_quoted_as_strings() -> None:
    assert yaml_text.parse("[y, N, 'y', yy]") == [True, False, "y", "yy"]
    strings = ["y", "N", "1e3", "0o7", "12:30", "2024-01-05", "=", "<<", "", "~"]
    text = yaml_values.dump(strings)
    assert yaml_text.parse(text) == yaml.safe_load(text) == strings
