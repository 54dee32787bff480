"""Loads the manifests that a test passes to `pyb.apply`.

A "tree" is one parsed document. Its "source" names it in error messages: `app.yaml: line 12`.
"""

from collections.abc import Iterator, Mapping
from os import PathLike
from pathlib import Path
from typing import Any

import msgspec

from pybernetes.formats import yaml_values
from pybernetes.machinery.resource import Json

Manifest = Mapping[str, Any] | msgspec.Struct | str | PathLike[str]
"""An object as a dict or a Struct; YAML text; a YAML file, or a directory of such files."""

SUFFIXES = (".yaml", ".yml", ".json")
"""The suffixes of the files that are read from a directory, as in kubectl."""
TEMPLATES = {
    "kustomization.yaml": "kustomization",
    "kustomization.yml": "kustomization",
    "Kustomization": "kustomization",
    "Chart.yaml": "chart",
}
"""The files that mark a directory which must be rendered."""

_TEXT = "a text"
"""What error messages call YAML that was given as a string."""


def objects(manifest: Manifest) -> Iterator[Json]:
    """Yield the objects of a manifest; a List yields its items.

    Raises ValueError, with file and line, before the first object if any part is invalid.
    """
    trees = [(source, tree) for source, tree in _load_documents(manifest) if tree is not None]
    if not trees:
        raise ValueError(f"{_TEXT if _is_text(manifest) else manifest}: no objects to apply")
    yield from [obj for source, tree in trees for obj in _flatten(source, tree)]


def parse(source: str, text: bytes) -> list[Json]:
    """Return the objects of YAML text, which errors call `source`. Raises ValueError."""
    trees = [(where, tree) for where, tree in _parse_documents(source, text) if tree is not None]
    return [obj for where, tree in trees for obj in _flatten(where, tree)]


def template_kind(directory: Path) -> str:
    """Return whether a directory is a "kustomization" or a "chart"; "" if it is neither."""
    return next((kind for name, kind in TEMPLATES.items() if (directory / name).is_file()), "")


def _flatten(source: str, tree: Any) -> Iterator[Json]:
    """Yield a document's object, or the items of a List. Raises ValueError for anything else."""
    type_meta = [tree.get("kind"), tree.get("apiVersion")] if isinstance(tree, Mapping) else [None]
    if not all(name and isinstance(name, str) for name in type_meta):
        raise ValueError(f"{source}: not an object: apiVersion and kind must be set")
    if tree["kind"].endswith("List") and isinstance(tree.get("items"), list):
        for item in tree["items"]:
            yield from _flatten(source, item)
    else:
        yield dict(tree)


def _is_text(manifest: Manifest) -> bool:
    """Return whether a manifest is YAML text. A string of only one line is taken as a path."""
    return isinstance(manifest, str) and "\n" in manifest


def _load_documents(manifest: Manifest) -> Iterator[tuple[str, Any]]:
    """Yield (source, tree) for each document of a manifest."""
    if isinstance(manifest, msgspec.Struct):
        resource = getattr(type(manifest), "resource", None)
        type_meta = {"apiVersion": resource.api_version, "kind": resource.kind} if resource else {}
        yield type(manifest).__name__, type_meta | msgspec.to_builtins(manifest)
    elif isinstance(manifest, Mapping):
        yield "a mapping", manifest
    elif _is_text(manifest):
        yield from _parse_documents(_TEXT, str(manifest))
    else:
        # A Chart.yaml or kustomization comes first, so that the error is not about a patch or a
        # values file.
        for file in sorted(_files(Path(manifest)), key=lambda file: file.name not in TEMPLATES):
            documents = _parse_documents(str(file), file.read_bytes())
            if file.name in TEMPLATES and not any(_is_for_a_cluster(tree) for _, tree in documents):
                raise ValueError(
                    f"{file.parent}: is a {TEMPLATES[file.name]}, not plain manifests. Render it"
                    " first, or if it installs the operator, pass it as --deploy (in Python,"
                    " deploy=)"
                )
            yield from documents


def _is_for_a_cluster(tree: Any) -> bool:
    """Return whether a document is an API object, and not the configuration of Helm or kustomize.

    The file's name does not decide this: a `kustomization.yaml` may hold Flux's Kustomization.
    """
    has_kind = isinstance(tree, Mapping) and "kind" in tree and "apiVersion" in tree
    return has_kind and not str(tree["apiVersion"]).startswith("kustomize.config.k8s.io/")


def _parse_documents(source: str, text: str | bytes) -> list[tuple[str, Any]]:
    try:
        documents = yaml_values.documents(yaml_values.utf8(text))
    except yaml_values.YamlError as error:
        raise ValueError(f"{source}: {error}") from None
    return [(f"{source}: line {line}", tree) for line, tree in documents]


def _files(path: Path) -> list[Path]:
    if path.is_dir():
        return sorted(file for file in path.iterdir() if file.suffix in SUFFIXES)
    return [path]
