"""Webhook connection errors in Go's wording, so that users can search for them."""

import os
import socket
import ssl

from pybernetes.machinery.errors import ApiError
from pybernetes.transport.http.reply import Disconnected

_PREFIX = "error trying to reach service: "
_REFUSED = ("Connect call failed", "Connection refused", "has no address")
_EXPIRED = (9, 10)
"""OpenSSL verify codes: the certificate is not yet valid, or has expired."""
_HOSTNAME_MISMATCH = (62, 64)


def reason(error: Exception, address: str) -> str:
    """Return Go's message for a failed connection to `host:port`."""
    match error:
        case ssl.SSLCertVerificationError():
            return f"tls: failed to verify certificate: x509: {_verify_message(error)}"
        case ssl.SSLError():
            if "WRONG_VERSION_NUMBER" in str(error):
                return "http: server gave HTTP response to HTTPS client"
            return f"remote error: tls: {error.reason or error}"
        case TimeoutError():
            return "context deadline exceeded"
        case socket.gaierror():
            return f"dial tcp: lookup {address.rpartition(':')[0]}: no such host"
        case ConnectionRefusedError():
            return f"dial tcp {address}: connect: connection refused"
        case OSError() if error.errno:
            return f"dial tcp {address}: connect: {os.strerror(error.errno).lower()}"
        case ApiError() | Disconnected():
            text = str(error).removeprefix(_PREFIX)
            if any(each in text for each in _REFUSED):
                return f"dial tcp {address}: connect: connection refused"
            return text or "EOF"
    return str(error)


def _verify_message(error: ssl.SSLCertVerificationError) -> str:
    if error.verify_code in _EXPIRED:
        return "certificate has expired or is not yet valid"
    if error.verify_code in _HOSTNAME_MISMATCH:
        _, _, names = error.verify_message.partition("not valid for ")
        return f"certificate is not valid for {names.strip(chr(39) + '.')}"
    return "certificate signed by unknown authority"
