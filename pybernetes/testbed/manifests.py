"""Loads the manifests that `apply` accepts: dicts, Structs, YAML files or YAML text."""

from collections.abc import Iterator, Mapping
from os import PathLike
from pathlib import Path
from typing import Any

import msgspec

from pybernetes.machinery import yaml_values
from pybernetes.machinery.resource import Json

Manifest = Mapping[str, Any] | msgspec.Struct | str | PathLike[str]
"""An object as a dict or a Struct; YAML text; a YAML file, or a directory of such files."""

SUFFIXES = (".yaml", ".yml", ".json")
"""The suffixes of the files that are read from a directory, as in kubectl."""

_TEXT = "a text"


def objects(manifest: Manifest) -> Iterator[Json]:
    """Yield the objects of a manifest; a List yields its items.

    Raises ValueError, with file and line, before the first object if any part is invalid.
    """
    trees = [(source, tree) for source, tree in _trees(manifest) if tree is not None]
    if not trees:
        raise ValueError(f"{_TEXT if _is_text(manifest) else manifest}: no objects to apply")
    yield from [each for source, tree in trees for each in _flattened(source, tree)]


def _flattened(source: str, tree: Any) -> Iterator[Json]:
    names = [tree.get("kind"), tree.get("apiVersion")] if isinstance(tree, Mapping) else [None]
    if not all(name and isinstance(name, str) for name in names):
        raise ValueError(f"{source}: not an object: apiVersion and kind must be set")
    if tree["kind"].endswith("List") and isinstance(tree.get("items"), list):
        for item in tree["items"]:
            yield from _flattened(source, item)
    else:
        yield dict(tree)


def _is_text(manifest: Manifest) -> bool:
    return isinstance(manifest, str) and "\n" in manifest


def _trees(manifest: Manifest) -> Iterator[tuple[str, Any]]:
    if isinstance(manifest, msgspec.Struct):
        resource = getattr(type(manifest), "resource", None)
        names = {"apiVersion": resource.api_version, "kind": resource.kind} if resource else {}
        yield type(manifest).__name__, names | msgspec.to_builtins(manifest)
    elif isinstance(manifest, Mapping):
        yield "a mapping", manifest
    elif _is_text(manifest):
        yield from _documents(_TEXT, str(manifest))
    else:
        for file in _files(Path(manifest)):
            yield from _documents(str(file), file.read_bytes())


def _documents(source: str, text: str | bytes) -> list[tuple[str, Any]]:
    try:
        documents = yaml_values.documents(yaml_values.utf8(text))
    except yaml_values.YamlError as error:
        raise ValueError(f"{source}: {error}") from None
    return [(f"{source}: line {line}", tree) for line, tree in documents]


def _files(path: Path) -> list[Path]:
    if path.is_dir():
        return sorted(each for each in path.iterdir() if each.suffix in SUFFIXES)
    return [path]
