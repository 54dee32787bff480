"""Encrypts and authenticates the state of a key rotation, for the other control-plane machines.

Each of the `phases`, with its private keys, reaches the other machines through a Secret. It is
"sealed" first, so that access to that Secret reveals no keys.

The encryption key is derived from the private key of the CA that signs in that phase. Only
control-plane machines have that key, and they have had it since the previous phase. After a
rotation, the old CA's key can neither decrypt nor forge a phase.
"""

import os
from contextlib import suppress
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from . import rotation_state
from .phases import State, blocks

KEY_BYTES: Final = 32
NONCE_BYTES: Final = 12
PURPOSE: Final = b"pybernetes key rotation 1"


def seal(state: State) -> bytes:
    """Return a state with its files, encrypted."""
    nonce = os.urandom(NONCE_BYTES)
    signing_key = blocks(state.files["ca.key"])[0]  # the first PEM block signs
    return nonce + _cipher(signing_key).encrypt(nonce, rotation_state.encode(state), None)


def unseal(sealed: bytes, ca_keys: str) -> State | None:
    """Decrypt a state; None if it was tampered with, or sealed with none of `ca_keys` (PEM)."""
    for key in blocks(ca_keys):
        with suppress(InvalidTag, ValueError):
            nonce = sealed[:NONCE_BYTES]
            ciphertext = sealed[NONCE_BYTES:]
            return rotation_state.decode(_cipher(key).decrypt(nonce, ciphertext, None))
    return None


def _cipher(ca_key: str) -> AESGCM:
    material = "".join(ca_key.split()).encode()
    return AESGCM(HKDF(SHA256(), KEY_BYTES, salt=None, info=PURPOSE).derive(material))
