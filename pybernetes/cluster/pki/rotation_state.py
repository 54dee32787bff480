"""Stores a machine's progress in a key rotation (pki/rotation.json), and writes the key files.

A phase is installed in four steps:

1. Save the state, with the content of its key files.
2. Write those files.
3. Reissue the certificates.
4. Save the state without the files, which marks the phase as installed.

After a crash, all but the first step are repeated. Writers hold the lock of pki/. A worker machine
has only a copy of the control plane's state.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, replace

import orjson

from pybernetes.linux.files import replace_file, sync_directory
from pybernetes.linux.presence import exists

from ..spec import ClusterError, ClusterSpec
from .layout import ROTATION
from .phases import FILES, STORE_CA, State


def encode(state: State) -> bytes:
    """Return a state as JSON."""
    return orjson.dumps(asdict(state))


def decode(text: bytes) -> State:
    """Parse a state from JSON. Raises ValueError."""
    try:
        state = State(**orjson.loads(text))
        return replace(state, keys=tuple(state.keys))
    except TypeError as error:
        raise ValueError(str(error)) from error


def load(spec: ClusterSpec) -> State:
    """Return the state. It has files only if they are not installed yet. Raises ClusterError."""
    file = spec.pki / ROTATION
    try:
        return decode(file.read_bytes())
    except FileNotFoundError:
        return State()
    except ValueError as error:
        raise ClusterError(f"{file} is damaged; restore it from a backup: {error}") from error


def keys_of(spec: ClusterSpec) -> tuple[str, ...]:
    """Return the keys that a cluster can rotate, which excludes an external etcd's CA."""
    return tuple(key for key in FILES if key != STORE_CA or not spec.etcd_servers)


def with_files(spec: ClusterSpec) -> State:
    """Return the state with the content of all key files. Raises ClusterError, OSError."""
    state = load(spec)
    paths = {name: spec.pki / name for names in FILES.values() for name in names}
    files = {name: path.read_text() if exists(path) else "" for name, path in paths.items()}
    return replace(state, files={**files, **state.files})


def save(spec: ClusterSpec, state: State) -> None:
    """Save a state durably. Raises OSError."""
    replace_file(spec.pki / ROTATION, encode(state))
    sync_directory(spec.pki)


def installed(spec: ClusterSpec) -> int:
    """Return the serial of the phase that a machine has installed. Raises ClusterError."""
    state = load(spec)
    # A state that still has files is not installed yet, so the previous phase counts.
    return state.serial - 1 if state.files else state.serial


@contextmanager
def installing(spec: ClusterSpec) -> Iterator[None]:
    """Write the saved state's files (step 2), and mark the phase as installed after the block.

    The caller reissues the certificates in the block. Raises ClusterError, OSError.
    """
    state = load(spec)
    names_to_write = [name for key in state.keys for name in FILES[key] if name in state.files]
    for name in names_to_write:
        path = spec.pki / name
        content = state.files[name]
        if not content:
            path.unlink(missing_ok=True)
        elif not exists(path) or path.read_text() != content:
            replace_file(path, content.encode(), 0o644 if name.endswith(".crt") else 0o600)
        sync_directory(path.parent)
    yield
    if state.files:
        save(spec, replace(state, files={}))
