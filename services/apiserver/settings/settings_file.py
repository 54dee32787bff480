"""Reads configuration files in the format of Kubernetes' configuration kinds.

Source: Kubernetes' serializer with strict decoding, as kube-apiserver reads them.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from pybernetes.component import yaml_text
from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json

_TYPE_NAMES = {str: "string", bool: "boolean", int: "integer"}

POLL_INTERVAL_S: Final = 1.0

log = get_logger("settings")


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
    api_versions = [f"{group}/{version}" for version in versions]
    if tree.get("kind") != kind or tree.get("apiVersion") not in api_versions:
        raise ValueError(
            f"{file}: expected kind {kind} of {' or '.join(api_versions)}, found "
            f"{tree.get('kind')} of {tree.get('apiVersion')}"
        )
    rest = {key: value for key, value in tree.items() if key not in ("kind", "apiVersion")}
    if problems := list(_schema_errors(rest, {"metadata": dict, **fields}, "")):
        raise ValueError(f"{file}: strict decoding error: {', '.join(problems)}")
    return rest


def state_of(file: Path) -> tuple[int, int, int]:
    """Return a fingerprint that changes when the file is written or replaced."""
    try:
        file_stat = file.stat()
    except OSError:
        return 0, 0, 0
    return file_stat.st_ino, file_stat.st_mtime_ns, file_stat.st_size


def raise_if_invalid(description: str, causes: Sequence[Cause]) -> None:
    """Raise ValueError if there are any validation errors."""
    if causes:
        messages = [f"{cause.field}: {cause.message}" for cause in causes]
        text = messages[0] if len(messages) == 1 else f"[{', '.join(messages)}]"
        raise ValueError(f"{description}: {text}")


def _schema_errors(actual: Any, expected: Any, path: str) -> Iterator[str]:
    """Yield the unknown fields and wrong types of a value. `expected` is as `fields` in `load`."""
    if actual is None:
        return
    if isinstance(expected, list):
        if not isinstance(actual, list):
            yield f"{path}: expected a list"
            return
        for index, item in enumerate(actual):
            yield from _schema_errors(item, expected[0], f"{path}[{index}]")
    elif isinstance(expected, Mapping):
        if not isinstance(actual, dict):
            yield f"{path}: expected an object"
            return
        for key, value in actual.items():
            field_path = f"{path}.{key}" if path else str(key)
            if key in expected:
                yield from _schema_errors(value, expected[key], field_path)
            else:
                yield f'unknown field "{field_path}"'
    elif not isinstance(actual, expected) or (expected is int and isinstance(actual, bool)):
        yield f"{path}: expected {_TYPE_NAMES.get(expected, 'an object')}"


class ReloadedSettings[T]:
    """Holds the latest valid settings from a file."""

    def __init__(self, description: str, file: Path, read: Callable[[], T], clock: Clock) -> None:
        """`read` raises ValueError for an invalid file; at startup that error propagates."""
        self._description = description
        self._file = file
        self._read = read
        self._clock = clock
        self._file_state = state_of(file)
        self._last_poll_s = clock.monotonic_s()
        self._newest = read()

    def newest(self) -> T:
        """Return the current settings, reloading them if the file changed."""
        now_s = self._clock.monotonic_s()
        if now_s - self._last_poll_s >= POLL_INTERVAL_S:
            self._last_poll_s = now_s
            self._reload_if_changed()
        return self._newest

    def _reload_if_changed(self) -> None:
        state = state_of(self._file)
        if state == self._file_state:
            return
        self._file_state = state
        try:
            self._newest = self._read()
        except ValueError as error:
            log.error(f"{self._description} settings not reloaded", why=str(error))
        else:
            log.info(f"{self._description} settings reloaded", file=str(self._file))
