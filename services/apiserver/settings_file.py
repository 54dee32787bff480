"""Reads configuration files in the format of Kubernetes' configuration kinds.

Source: Kubernetes' serializer with strict decoding, as kube-apiserver reads them.
"""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from pybernetes.component import yaml_text
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json

_NAMES = {str: "string", bool: "boolean", int: "integer"}


def load(
    file: Path, group: str, kind: str, versions: Sequence[str], fields: Mapping[str, Any]
) -> Json:
    """Return the object in a file. Raises ValueError if it is invalid.

    `fields` has the type of each field: str, int, bool, dict for any object, a mapping of fields,
    or a list of one of these.
    """
    try:
        tree = yaml_text.parse(file.read_bytes())
    except OSError as error:
        raise ValueError(f'unable to read {kind} "{file}": {error.strerror or error}') from None
    except ValueError as error:
        raise ValueError(f"{file}: {error}") from None
    if not isinstance(tree, dict):
        raise ValueError(f"{file}: expected an object")
    known = [f"{group}/{version}" for version in versions]
    if tree.get("kind") != kind or tree.get("apiVersion") not in known:
        raise ValueError(
            f"{file}: expected kind {kind} of {' or '.join(known)}, found "
            f"{tree.get('kind')} of {tree.get('apiVersion')}"
        )
    rest = {key: value for key, value in tree.items() if key not in ("kind", "apiVersion")}
    if wrong := list(_misfits(rest, {"metadata": dict, **fields}, "")):
        raise ValueError(f"{file}: strict decoding error: {', '.join(wrong)}")
    return rest


def state_of(file: Path) -> tuple[int, int, int]:
    """Return a fingerprint that changes when the file is written or replaced."""
    try:
        found = file.stat()
    except OSError:
        return 0, 0, 0
    return found.st_ino, found.st_mtime_ns, found.st_size


def refuse(what: str, causes: Sequence[Cause]) -> None:
    """Raise ValueError if there are any validation errors."""
    if causes:
        said = [f"{cause.field}: {cause.message}" for cause in causes]
        text = said[0] if len(said) == 1 else f"[{', '.join(said)}]"
        raise ValueError(f"{what}: {text}")


def _misfits(found: Any, wanted: Any, path: str) -> Iterator[str]:
    if found is None:
        return
    if isinstance(wanted, list):
        if not isinstance(found, list):
            yield f"{path}: expected a list"
            return
        for index, each in enumerate(found):
            yield from _misfits(each, wanted[0], f"{path}[{index}]")
    elif isinstance(wanted, Mapping):
        if not isinstance(found, dict):
            yield f"{path}: expected an object"
            return
        for key, value in found.items():
            whole = f"{path}.{key}" if path else str(key)
            if key in wanted:
                yield from _misfits(value, wanted[key], whole)
            else:
                yield f'unknown field "{whole}"'
    elif not isinstance(found, wanted) or (wanted is int and isinstance(found, bool)):
        yield f"{path}: expected {_NAMES.get(wanted, 'an object')}"
