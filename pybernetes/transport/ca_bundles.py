"""A file of trusted CA certificates that may be replaced while it is in use."""

import re
import ssl
from pathlib import Path
from typing import Final

from .log import get_logger
from .memory_files import memory_file

CHECK_S: Final = 1.0
"""Between two checks for a changed bundle, where no new connection prompts one."""

_CERTIFICATE: Final = re.compile(
    rb"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----\r?\n?", re.DOTALL
)

log = get_logger("tls")


class CaBundle:
    """The newest usable content that a file of CA certificates has had."""

    def __init__(self, file: Path) -> None:
        """Read the file. Raises OSError."""
        self._file = file.absolute()
        self._stamp = self._stamp_now()
        self._pem = file.read_bytes()
        self._removals = 0

    def newest(self) -> bytes:
        """Return the certificates (PEM). A file that is missing or damaged is ignored."""
        stamp = self._stamp_now()
        if stamp != self._stamp:
            try:
                pem = self._file.read_bytes()
                trust(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), pem)
            except (ssl.SSLError, FileNotFoundError) as error:
                log.warning("keeping the previous CAs", file=str(self._file), error=str(error))
            except OSError:  # out of descriptors, for example: try again next time
                return self._pem
            else:
                self._removals += not _distinct(self._pem) <= _distinct(pem)
                self._pem = pem
            self._stamp = stamp
        return self._pem

    def removals(self) -> int:
        """Return how often the file has lost a CA."""
        self.newest()
        return self._removals

    def _stamp_now(self) -> object:
        try:
            found = self._file.stat()
        except OSError:
            return None
        return found.st_ino, found.st_size, found.st_mtime_ns


def certificates_in(pem: bytes) -> list[bytes]:
    """Return each certificate of a bundle or chain, as PEM."""
    return _CERTIFICATE.findall(pem)


def _distinct(pem: bytes) -> set[bytes]:
    return {b"".join(each.split()) for each in certificates_in(pem)}


def trust(context: ssl.SSLContext, pem: bytes) -> None:
    """Add CAs to a context. Raises OSError, of which ssl.SSLError is one."""
    with open(memory_file("ca"), "wb", 0) as file:  # `cadata` refuses comments that are not ASCII
        file.write(pem)
        context.load_verify_locations(f"/proc/self/fd/{file.fileno()}")
