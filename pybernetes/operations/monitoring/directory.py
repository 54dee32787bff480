"""Writes files into a user's directory, replacing only the unedited files of an earlier run."""

import hashlib
import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

import msgspec

from pybernetes.cluster.spec import ClusterError
from pybernetes.linux.files import replace_file

RECORD: Final = ".pybernetes-monitoring.json"
"""The file that lists, for each written file, the SHA-256 digests that count as unedited."""
SPECIAL_CHARACTERS: Final = "$*?[\\"
"""The characters that Prometheus or Grafana would interpret in a path."""


def check_path(directory: Path) -> None:
    """Raise ClusterError for a path in which Prometheus or Grafana would not find their files."""
    for character in str(directory):
        if character in SPECIAL_CHARACTERS or not character.isprintable():
            raise ClusterError(
                f"DIR: Invalid value: {str(directory)!r}: must not contain {character!r}:"
                " Prometheus and Grafana would read the path as a pattern, a variable or other text"
            )


class Directory:
    """The output directory, and the record of what was written to it."""

    def __init__(self, path: Path) -> None:
        """Read the record of earlier runs. Raises ClusterError, OSError."""
        self._path = path
        try:
            record = (path / RECORD).read_bytes()
            self._digests = msgspec.json.decode(record, type=dict[str, list[str]])
        except FileNotFoundError:
            self._digests = {}
        except NotADirectoryError:
            raise ClusterError(f"{path} is not a directory") from None
        except msgspec.DecodeError as error:
            raise ClusterError(f"{path / RECORD} is damaged ({error}); use a new DIR") from None

    def check(self, names: Iterable[str]) -> None:
        """Raise ClusterError if writing these files would overwrite one of the user's."""
        unrecorded_names = [name for name in names if name not in self._digests]
        # `replace_file` writes to NAME.partial first.
        target_paths = (
            self._path / f"{name}{suffix}"
            for name in unrecorded_names
            for suffix in ("", ".partial")
        )
        if foreign := [str(path) for path in target_paths if os.path.lexists(path)]:
            raise ClusterError(
                f"not overwriting what this command did not write: {', '.join(foreign)};"
                " move it away, or use another DIR"
            )

    def write(self, files: Mapping[str, bytes], private: str) -> list[Path]:
        """Write files by name, and return the paths skipped because the user has edited them.

        `private` is the name of the one file that only its owner may read. Raises OSError.
        """
        edited = [name for name in files if self._is_edited(name)]
        new_digests = {
            name: [_digest(content)] for name, content in files.items() if name not in edited
        }
        self._path.mkdir(parents=True, exist_ok=True)
        # Record both digests first, so that neither version looks user-edited after an
        # interruption.
        self._save_digests(
            {name: [*self._digests.get(name, ()), *new_digests[name]] for name in new_digests}
        )
        for name in new_digests:
            path = self._path / name
            path.parent.mkdir(parents=True, exist_ok=True)
            # `replace_file` writes NAME.partial first. A leftover one would keep its old mode.
            path.with_name(f"{path.name}.partial").unlink(missing_ok=True)
            replace_file(path, files[name], 0o600 if name == private else 0o666)
        self._save_digests(new_digests)
        return [self._path / name for name in edited]

    def _is_edited(self, name: str) -> bool:
        """Whether the user has changed a file, or replaced it with something such as a symlink."""
        path = self._path / name
        if path.is_symlink() or not path.is_file():
            return os.path.lexists(path)
        return _digest(path.read_bytes()) not in self._digests.get(name, ())

    def _save_digests(self, digests: Mapping[str, list[str]]) -> None:
        self._digests |= digests
        replace_file(self._path / RECORD, msgspec.json.encode(self._digests), 0o666)


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
