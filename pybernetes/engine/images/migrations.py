"""The numbered steps that bring a `LayerStore` of an earlier release up to date.

The store's file `version` counts the steps that it has taken, and is 0 if that file is missing. The
rules of `pybernetes.cluster.migrations` apply, and one more: clusters of earlier releases may go on
using a shared store, so a step must not change what they read or write.
"""

import errno
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from pybernetes.linux.files import names_in, replace_file, sync_directory

from ..container import read_record


def _mark_flushed_layers(store: Path) -> None:
    """Create the flush markers for which up to 0.2.0 an image's record had `"boot": null`."""
    for path in store.glob("images/*.json"):
        record = read_record(path) or {}
        if "boot" in record and record["boot"] is None:
            for layer in record["layers"]:
                (store / "flushed" / layer).touch()
    sync_directory(store / "flushed")


def _delete_staged_records(store: Path) -> None:
    """Delete the half-written records that up to 0.2.0 a crash could leave in `making/`."""
    for name in names_in(store / "making"):
        path = store / "making" / name
        if path.is_file():
            path.unlink(missing_ok=True)


STEPS: dict[int, Callable[[Path], None]] = {
    1: _mark_flushed_layers,
    2: _delete_staged_records,
}
"""Each step, by the version that it leads to."""
VERSION = max(STEPS)


def pending(store: Path) -> list[int]:
    """Return the steps that a store has not taken. Raises OSError if it is of a newer release."""
    version = 0
    with suppress(FileNotFoundError, ValueError):  # a power failure may leave the file empty
        version = int((store / "version").read_text())
    if version > VERSION:
        raise OSError(
            errno.ENOTSUP,
            f"a newer release has written this image store: it has version {version}, and this"
            f" release reads up to {VERSION}; upgrade Pybernetes",
            str(store),
        )
    return [number for number in STEPS if number > version]


def run(store: Path) -> None:
    """Take the pending steps. The caller holds the store's exclusive lock. Raises OSError."""
    for number in pending(store):
        STEPS[number](store)
        try:
            replace_file(store / "version", str(number).encode(), fsync=False)
        except OSError as error:
            # Images must be removable on a full disk. The next `run` repeats the step.
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
