"""The phases of a key rotation, and what each does to the key files. Pure.

A rotation replaces CAs or the service account key without downtime. Each key file is a list of PEM
blocks. The first block signs, and all are trusted.

    phase    blocks      entered by
    TRUST    old, new    `pybernetes rotate start`
    SIGN     new, old    the same command, once the new keys are distributed
    DROP     new         `pybernetes rotate finish`
    DONE     new         the same command, once the old keys are removed

Until DROP, a new CA also has a cross-signed certificate, signed by the old CA, for clients that
trust only the old one.
"""

import re
from collections.abc import Mapping
from dataclasses import field, replace
from typing import Final

from pybernetes.primitives.dataclass import dataclass

from .layout import CROSS_SIGNED, SIGNING_KEY, STORE_CA_DIRECTORY

TRUST = "trust"
SIGN = "sign"
DROP = "drop"
DONE = "done"
CA = "ca"
STORE_CA = "store-ca"
TOKEN_KEY = "service-account-key"
CA_DIRECTORIES: Final = {CA: "", STORE_CA: f"{STORE_CA_DIRECTORY}/"}
FILES: Final = {
    **{
        key: tuple(directory + name for name in ("ca.key", CROSS_SIGNED, "ca.crt"))
        for key, directory in CA_DIRECTORIES.items()
    },
    TOKEN_KEY: (SIGNING_KEY,),
}
"""Maps each key that can be rotated to its files in pki/.

The files are written in this order, so that a CA's certificate never exists without its key.
"""

_BLOCK: Final = re.compile(r"-----BEGIN ([A-Z ]+)-----.+?-----END \1-----", re.DOTALL)


@dataclass(frozen=True, slots=True)
class State:
    """The progress of a cluster's latest rotation."""

    serial: int = 0
    """A sequence number that increases with each phase; 0 before the first rotation.

    A machine never returns to an earlier phase.
    """
    phase: str = DONE
    keys: tuple[str, ...] = ()
    """The keys being rotated, as named in FILES."""
    since: str = ""
    """When the phase began."""
    dropped: str = ""
    """In the phase DROP: the cluster CAs that are no longer trusted (PEM)."""
    files: dict[str, str] = field(default_factory=dict, repr=False)
    """The content of the key files in this phase; empty for a file that must not exist."""


def blocks(pem: str) -> list[str]:
    """Return the certificates or keys of a file."""
    return [f"{match[0]}\n" for match in _BLOCK.finditer(pem)]


def begin(state: State, keys: tuple[str, ...], new: Mapping[str, str], now: str) -> State:
    """Return the first phase, in which the new keys and certificates are trusted too.

    `new` maps file names to the PEM to append. A cross-signed certificate is replaced instead.
    """
    files = dict(state.files)
    for name, pem in new.items():
        old_blocks = [] if name.endswith(CROSS_SIGNED) else blocks(state.files[name])
        files[name] = "".join([*old_blocks, pem])
    return State(serial=state.serial + 1, phase=TRUST, keys=keys, since=now, files=files)


def advance(state: State, now: str) -> State:
    """Return the next phase of a rotation that has begun."""
    phase = {TRUST: SIGN, SIGN: DROP, DROP: DONE}[state.phase]
    files = dict(state.files)
    rotated_files = [name for key in state.keys for name in FILES[key]]
    for name in rotated_files:
        pem_blocks = blocks(files[name])
        if phase == SIGN:  # the new block moves to the front
            files[name] = "".join([*pem_blocks[-1:], *pem_blocks[:-1]])
        elif name.endswith(CROSS_SIGNED):  # from DROP on, this file is removed
            files[name] = ""
        else:  # from DROP on, only the new block stays
            files[name] = "".join(pem_blocks[:1])
    remaining = blocks(files["ca.crt"])
    dropped = "".join(ca for ca in blocks(state.files["ca.crt"]) if ca not in remaining)
    serial = state.serial + 1
    return replace(state, serial=serial, phase=phase, since=now, dropped=dropped, files=files)


def summary(state: State) -> dict[str, object]:
    """Return the rotation's part of `pybernetes status --json`; empty if none is in progress."""
    if state.phase == DONE:
        return {}
    return {"phase": state.phase, "keys": state.keys, "since": state.since}


def describe(state: State) -> str:
    """Return the line of `pybernetes status`; empty if no rotation is in progress."""
    progress = {
        TRUST: "the new keys are being distributed; continue with `pybernetes rotate start`",
        SIGN: "the new keys sign, and the old ones are trusted until `pybernetes rotate finish`",
        DROP: "the old keys are being removed; continue with `pybernetes rotate finish`",
    }.get(state.phase)
    return f"Rotating {', '.join(state.keys)}: since {state.since} {progress}." if progress else ""
