"""Checks passwords against the hashes in htpasswd files, for HTTP basic authentication.

A hash states how much work its check takes. The patterns here reject hashes that would take too
long.
"""

import hmac
import re
import warnings
from typing import Final

PASSWORD_BYTES_MAX: Final = 256
BCRYPT_BYTES_MAX: Final = 72
"""bcrypt uses only this many bytes of a password."""
FORMATS: Final = (
    "apr1, MD5-crypt, bcrypt up to cost 14, SHA-crypt below 100000 rounds, {SHA}, {SSHA} or {PLAIN}"
)

_PLAIN: Final = b"{PLAIN}"
_SHA_CRYPT: Final = rb"\$(rounds=[1-9][0-9]{3,4}\$)?[./A-Za-z0-9]{0,16}\$"
"""The optional rounds, 1000 to 99999, and the salt."""
_SCHEMES: Final = {
    "apr_md5_crypt": rb"\$apr1\$[./A-Za-z0-9]{0,8}\$[./A-Za-z0-9]{22}",
    "md5_crypt": rb"\$1\$[./A-Za-z0-9]{0,8}\$[./A-Za-z0-9]{22}",
    "sha256_crypt": rb"\$5" + _SHA_CRYPT + rb"[./A-Za-z0-9]{43}",
    "sha512_crypt": rb"\$6" + _SHA_CRYPT + rb"[./A-Za-z0-9]{86}",
    # The cost, 4 to 14; a salt of 22 characters, whose last holds only two bits; the digest.
    "bcrypt": rb"\$2[aby]\$(0[4-9]|1[0-4])\$[./A-Za-z0-9]{21}[.Oeu][./A-Za-z0-9]{31}",
    "ldap_sha1": rb"\{SHA\}[+/A-Za-z0-9]{27}=",
    # Base64 of the digest and the salt: 8 to 12 groups of four characters.
    "ldap_salted_sha1": rb"\{SSHA\}(?=(.{4}){8,12}$)[+/A-Za-z0-9]{32,}={0,2}",
}
"""The pattern of a hash, by the name of passlib's scheme. Most look like `$ID$SALT$DIGEST`."""


def is_supported(hashed: bytes) -> bool:
    """Return whether a hash has one of the `FORMATS`."""
    return hashed.startswith(_PLAIN) or bool(_scheme(hashed))


def verify(password: bytes, hashed: bytes) -> bool:
    """Return whether a password has this supported hash. It may take a second."""
    if len(password) > PASSWORD_BYTES_MAX or b"\0" in password:
        return False
    if not (scheme := _scheme(hashed)):
        # The only supported form without a scheme is `{PLAIN}password`.
        return hmac.compare_digest(_PLAIN + password, hashed)
    if scheme == "bcrypt":  # passlib 1.7 cannot use bcrypt 5
        import bcrypt

        return bcrypt.checkpw(password[:BCRYPT_BYTES_MAX], hashed)
    # passlib 1.7 imports crypt, and the proxy may run in a test in which warnings are errors.
    warnings.filterwarnings("ignore", "'crypt' is deprecated", DeprecationWarning, "passlib")
    from passlib.registry import get_crypt_handler

    return bool(get_crypt_handler(scheme).verify(password, hashed))


def _scheme(hashed: bytes) -> str:
    """Return the name of a hash's scheme, or "" if it is not in `_SCHEMES`."""
    return next((name for name, form in _SCHEMES.items() if re.fullmatch(form, hashed)), "")
