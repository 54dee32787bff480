"""Verifies the password hashes of htpasswd files.

The standard library's `crypt` is gone since Python 3.13, and never had Apache's variant of MD5.
Sources: https://httpd.apache.org/docs/2.4/misc/password_encryptions.html and
https://www.akkadia.org/drepper/SHA-crypt.txt.
"""

import base64
import hashlib
import hmac
import re
from collections.abc import Iterable
from typing import Final

PASSWORD_BYTES_MAX: Final = 256
BCRYPT_BYTES_MAX: Final = 72
FORMATS: Final = (
    "apr1, MD5-crypt, bcrypt up to cost 14, SHA-crypt below 100000 rounds, {SHA}, {SSHA} or {PLAIN}"
)

_BCRYPT: Final = re.compile(rb"\$2[aby]\$(0[4-9]|1[0-4])\$[./A-Za-z0-9]{21}[.Oeu][./A-Za-z0-9]{31}")
_CRYPT: Final = re.compile(
    rb"\$(apr1|1|5|6)\$(?:rounds=([1-9][0-9]{3,4})\$)?([^$=]{0,16})\$([./A-Za-z0-9]{22,86})"
)
_SHA: Final = re.compile(
    rb"\{S?SHA\}(?=.{28})((?:[A-Za-z0-9+/]{4})+(?:[A-Za-z0-9+/]{3}=|[A-Za-z0-9+/]{2}==)?)"
)
_PLAIN: Final = b"{PLAIN}"
_ALPHABET: Final = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
_MD5_ROUNDS, _SHA_ROUNDS = 1_000, 5_000
_MD5_ORDER: Final = ((0, 6, 12), (1, 7, 13), (2, 8, 14), (3, 9, 15), (4, 10, 5), (11,))


def is_supported(hashed: bytes) -> bool:
    """Return whether a hash has one of the `FORMATS`."""
    return hashed.startswith(_PLAIN) or any(x.fullmatch(hashed) for x in (_BCRYPT, _CRYPT, _SHA))


def verify(password: bytes, hashed: bytes) -> bool:
    """Return whether a password has this supported hash. It may take a second."""
    if len(password) > PASSWORD_BYTES_MAX:
        return False
    if _BCRYPT.fullmatch(hashed):
        import bcrypt

        return bcrypt.checkpw(password[:BCRYPT_BYTES_MAX], hashed)
    if match := _CRYPT.fullmatch(hashed):
        kind, rounds, salt, expected = match.groups()
        if kind in (b"5", b"6"):
            name = "sha256" if kind == b"5" else "sha512"
            actual = _sha_crypt(name, password, salt, int(rounds or _SHA_ROUNDS))
        else:
            actual = _md5_crypt(b"$%b$" % kind, password, salt)
    elif match := _SHA.fullmatch(hashed):
        decoded, digest = base64.b64decode(match[1]), hashlib.sha1(password)
        expected = decoded[: digest.digest_size]
        digest.update(decoded[digest.digest_size :])
        actual = digest.digest()
    else:
        expected, actual = hashed, _PLAIN + password
    return hmac.compare_digest(actual, expected)


def _md5_crypt(magic: bytes, password: bytes, salt: bytes) -> bytes:
    filler = _repeated(_hash("md5", password + salt + password), len(password))
    tail = b"".join(b"\0" if bit else password[:1] for bit in _bits(len(password)))
    digest = _hash("md5", password + magic + salt + filler + tail)
    return _encoded(_stretched("md5", digest, password, salt, _MD5_ROUNDS), _MD5_ORDER)


def _sha_crypt(name: str, password: bytes, salt: bytes, rounds: int) -> bytes:
    other, length = _hash(name, password + salt + password), len(password)
    tail = b"".join(other if bit else password for bit in _bits(length))
    digest = _hash(name, password + salt + _repeated(other, length) + tail)
    password = _repeated(_hash(name, password * length), length)
    salt = _repeated(_hash(name, salt * (16 + digest[0])), len(salt))
    third, turn = len(digest) // 3, 1 if name == "sha512" else -1
    order = [[x + third * ((y + turn * x) % 3) for y in range(3)] for x in range(third)]
    order.append([*reversed(range(3 * third, len(digest)))])
    return _encoded(_stretched(name, digest, password, salt, rounds), order)


def _stretched(name: str, digest: bytes, password: bytes, salt: bytes, rounds: int) -> bytes:
    for number in range(rounds):
        middle = salt * bool(number % 3) + password * bool(number % 7)
        first, last = (password, digest) if number % 2 else (digest, password)
        digest = _hash(name, first + middle + last)
    return digest


def _encoded(digest: bytes, order: Iterable[Iterable[int]]) -> bytes:
    text = bytearray()
    for indexes in order:
        group = bytes(digest[each] for each in indexes)
        number = int.from_bytes(group)
        text.extend(_ALPHABET[number >> 6 * each & 63] for each in range(len(group) + 1))
    return bytes(text)


def _hash(name: str, data: bytes) -> bytes:
    return hashlib.new(name, data).digest()


def _repeated(data: bytes, length: int) -> bytes:
    return (data * (length // len(data) + 1))[:length]


def _bits(number: int) -> list[int]:
    return [number >> each & 1 for each in range(number.bit_length())]
