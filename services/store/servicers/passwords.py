"""Hashes the passwords of etcd users. That is deliberately slow, so call it in a thread."""

import hashlib
import hmac
import os

COST = 1 << 14
"""The scrypt cost: about 50 ms and 16 MiB per attempt."""

SALT_BYTES = 16
_BLOCK = 8
_LANES = 1
_KEY_BYTES = 32


def hash_password(password: str) -> bytes:
    """Return a random salt followed by the password's scrypt hash."""
    salt = os.urandom(SALT_BYTES)
    return salt + _derive(password, salt)


def matches(password: str, stored: bytes) -> bool:
    """Return whether a password matches a stored hash."""
    salt = stored[:SALT_BYTES]
    key = stored[SALT_BYTES:]
    return hmac.compare_digest(_derive(password, salt), key)


def _derive(password: str, salt: bytes) -> bytes:
    return hashlib.scrypt(
        password.encode(), salt=salt, n=COST, r=_BLOCK, p=_LANES, dklen=_KEY_BYTES
    )
