"""Encryption providers whose keys are in the configuration file.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/storage/value/encrypt; the stored formats are
compatible.
"""

import os
from collections.abc import Callable, Mapping
from typing import Any, Final, Protocol

from ...core.encryption_settings import Provider

ENCRYPTED_PREFIX: Final = b"k8s:enc:"
"""The prefix of every encrypted value."""

_BLOCK_BYTES: Final = 16
_GCM_NONCE_BYTES: Final = 12
_BOX_NONCE_BYTES: Final = 24


class Cipher(Protocol):
    """One encryption algorithm with one key."""

    def seal(self, value: bytes, path: str) -> bytes:
        """Encrypt a value for storage at the store key `path`."""
        ...

    def open(self, data: bytes, path: str) -> bytes:
        """Decrypt a value. Raises ValueError for a wrong encryption key or a wrong path."""
        ...


class Identity:
    """The identity provider: no encryption."""

    def seal(self, value: bytes, path: str) -> bytes:
        return value

    def open(self, data: bytes, path: str) -> bytes:
        if data.startswith(ENCRYPTED_PREFIX):
            raise ValueError("identity transformer tried to read encrypted data")
        return data


class AesGcm:
    """AES-GCM. The store key is authenticated, so a value cannot be read at another key."""

    def __init__(self, key: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        self._key = AESGCM(key)

    def seal(self, value: bytes, path: str) -> bytes:
        """Return a nonce followed by the ciphertext."""
        nonce = os.urandom(_GCM_NONCE_BYTES)
        return nonce + self._key.encrypt(nonce, value, path.encode())

    def open(self, data: bytes, path: str) -> bytes:
        from cryptography.exceptions import InvalidTag

        try:
            nonce = data[:_GCM_NONCE_BYTES]
            text = data[_GCM_NONCE_BYTES:]
            return self._key.decrypt(nonce, text, path.encode())
        except InvalidTag:
            raise ValueError("cipher: message authentication failed") from None


class AesCbc:
    """AES-CBC, the oldest provider. It does not detect tampering with the ciphertext."""

    def __init__(self, key: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers import algorithms

        self._algorithm = algorithms.AES(key)

    def seal(self, value: bytes, path: str) -> bytes:
        """Return a random IV followed by the ciphertext, with PKCS #7 padding."""
        iv = os.urandom(_BLOCK_BYTES)
        padding = _BLOCK_BYTES - len(value) % _BLOCK_BYTES
        encryptor = self._cipher(iv).encryptor()
        text: bytes = encryptor.update(value + bytes([padding]) * padding) + encryptor.finalize()
        return iv + text

    def open(self, data: bytes, path: str) -> bytes:
        iv = data[:_BLOCK_BYTES]
        text = data[_BLOCK_BYTES:]
        if not text or len(text) % _BLOCK_BYTES:
            raise ValueError("the stored data is not a multiple of the block size")
        decryptor = self._cipher(iv).decryptor()
        value: bytes = decryptor.update(text) + decryptor.finalize()
        padding = value[-1]
        if not 0 < padding <= _BLOCK_BYTES or value[-padding:] != bytes([padding]) * padding:
            raise ValueError("invalid padding on input")
        return value[:-padding]

    def _cipher(self, iv: bytes) -> Any:
        from cryptography.hazmat.primitives.ciphers import Cipher, modes

        return Cipher(self._algorithm, modes.CBC(iv))


class Secretbox:
    """The secretbox provider: XSalsa20 encryption with Poly1305 authentication."""

    def __init__(self, key: bytes) -> None:
        from nacl.secret import SecretBox

        self._box = SecretBox(key)

    def seal(self, value: bytes, path: str) -> bytes:
        """Return a nonce followed by the ciphertext."""
        return bytes(self._box.encrypt(value, os.urandom(_BOX_NONCE_BYTES)))

    def open(self, data: bytes, path: str) -> bytes:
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
    """Return the cipher of a provider whose key is in the configuration file."""
    return Identity() if provider.kind == "identity" else _KINDS[provider.kind](provider.secret)
