"""Encrypts and authenticates a phase of a key rotation, for the other control-plane machines.

The key is derived from the private key of the CA that signs in that phase. Only control-plane
machines have that key, since the previous phase, so access to the Secret reveals no keys. After a
rotation, the old CA's key can neither decrypt nor forge a phase.
"""

import os
from contextlib import suppress
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from pybernetes.cluster.pki import rotation_state
from pybernetes.cluster.pki.phases import State, blocks

KEY_BYTES: Final = 32
NONCE_BYTES: Final = 12
PURPOSE: Final = b"pybernetes key rotation 1"


def seal(state: State) -> bytes:
    """Return a state with its files, encrypted."""
    nonce = os.urandom(NONCE_BYTES)
    signing_key = blocks(state.files["ca.key"])[0]
    return nonce + _cipher(signing_key).encrypt(nonce, rotation_state.encode(state), None)


def unseal(sealed: bytes, ca_keys: str) -> State | None:
    """Return the state; None if it was changed, or sealed with none of the keys (PEM)."""
    for key in blocks(ca_keys):
        with suppress(InvalidTag, ValueError):
            nonce = sealed[:NONCE_BYTES]
            text = sealed[NONCE_BYTES:]
            return rotation_state.decode(_cipher(key).decrypt(nonce, text, None))
    return None


def _cipher(ca_key: str) -> AESGCM:
    material = "".join(ca_key.split()).encode()
    return AESGCM(HKDF(SHA256(), KEY_BYTES, salt=None, info=PURPOSE).derive(material))
