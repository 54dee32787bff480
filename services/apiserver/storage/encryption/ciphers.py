"""Encryption providers whose keys are in the configuration file.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/storage/value/encrypt: what one writes the other
reads.
"""

import os
from collections.abc import Callable, Mapping
from typing import Any, Final, Protocol

from ...core.encryption_settings import Provider

SEALED: Final = b"k8s:enc:"
"""How all that is encrypted begins."""

_BLOCK_BYTES: Final = 16
_GCM_NONCE_BYTES: Final = 12
_BOX_NONCE_BYTES: Final = 24


class Cipher(Protocol):
    """One way to encrypt, with one key."""

    def seal(self, value: bytes, path: str) -> bytes:
        """Return what is stored of a value at a key of the store."""
        ...

    def open(self, data: bytes, path: str) -> bytes:
        """Return the value again. Raises ValueError if it is not ours, or not from there."""
        ...


class Identity:
    """Leaves everything as it is."""

    def seal(self, value: bytes, path: str) -> bytes:
        """Return the value."""
        return value

    def open(self, data: bytes, path: str) -> bytes:
        """Return the value."""
        if data.startswith(SEALED):
            raise ValueError("identity transformer tried to read encrypted data")
        return data


class AesGcm:
    """Says where a value belongs, too: elsewhere it cannot be read."""

    def __init__(self, key: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._key = AESGCM(key)

    def seal(self, value: bytes, path: str) -> bytes:
        """Return a nonce and the cipher text."""
        nonce = os.urandom(_GCM_NONCE_BYTES)
        return nonce + self._key.encrypt(nonce, value, path.encode())

    def open(self, data: bytes, path: str) -> bytes:
        """Return the value again."""
        from cryptography.exceptions import InvalidTag

        try:
            nonce, text = data[:_GCM_NONCE_BYTES], data[_GCM_NONCE_BYTES:]
            return self._key.decrypt(nonce, text, path.encode())
        except InvalidTag:
            raise ValueError("cipher: message authentication failed") from None


class AesCbc:
    """The oldest way: nobody notices if somebody has changed the cipher text."""

    def __init__(self, key: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers import algorithms

        self._algorithm = algorithms.AES(key)

    def seal(self, value: bytes, path: str) -> bytes:
        """Return a random block and the cipher text, padded as PKCS #7 has it."""
        start = os.urandom(_BLOCK_BYTES)
        padding = _BLOCK_BYTES - len(value) % _BLOCK_BYTES
        encryptor = self._started(start).encryptor()
        text: bytes = encryptor.update(value + bytes([padding]) * padding) + encryptor.finalize()
        return start + text

    def open(self, data: bytes, path: str) -> bytes:
        """Return the value again."""
        start, text = data[:_BLOCK_BYTES], data[_BLOCK_BYTES:]
        if not text or len(text) % _BLOCK_BYTES:
            raise ValueError("the stored data is not a multiple of the block size")
        decryptor = self._started(start).decryptor()
        value: bytes = decryptor.update(text) + decryptor.finalize()
        padding = value[-1]
        if not 0 < padding <= _BLOCK_BYTES or value[-padding:] != bytes([padding]) * padding:
            raise ValueError("invalid padding on input")
        return value[:-padding]

    def _started(self, start: bytes) -> Any:
        from cryptography.hazmat.primitives.ciphers import Cipher, modes

        return Cipher(self._algorithm, modes.CBC(start))


class Secretbox:
    """XSalsa20 and Poly1305."""

    def __init__(self, key: bytes) -> None:
        from nacl.secret import SecretBox

        self._box = SecretBox(key)

    def seal(self, value: bytes, path: str) -> bytes:
        """Return a nonce and the cipher text."""
        return bytes(self._box.encrypt(value, os.urandom(_BOX_NONCE_BYTES)))

    def open(self, data: bytes, path: str) -> bytes:
        """Return the value again."""
        from nacl.exceptions import CryptoError

        try:
            return bytes(self._box.decrypt(data))
        except (CryptoError, ValueError) as error:
            raise ValueError(f"secretbox: {error}") from None


_KINDS: Final[Mapping[str, Callable[[bytes], Cipher]]] = {
    "aesgcm": AesGcm,
    "aescbc": AesCbc,
    "secretbox": Secretbox,
}


def cipher_of(provider: Provider) -> Cipher:
    """Return what encrypts as a provider says whose key stands in the file."""
    return Identity() if provider.kind == "identity" else _KINDS[provider.kind](provider.secret)
