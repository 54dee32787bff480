"""A certificate and key whose files may be replaced while they are in use."""

import os
import ssl
from pathlib import Path
from typing import Any

from .log import get_logger
from .memory_files import memory_file

log = get_logger("tls")


class KeyPair:
    """The newest matching certificate and key that two files have held."""

    def __init__(self, cert: Path, key: Path) -> None:
        """Read the files. Raises OSError."""
        self._files = (cert.absolute(), key.absolute())
        self._stamp = self._stamp_now()
        self._pem = (cert.read_bytes(), key.read_bytes())

    def newest(self) -> tuple[bytes, bytes]:
        """Return certificate and key (PEM). Files that are missing or mismatched are ignored."""
        stamp = self._stamp_now()
        if stamp != self._stamp:
            cert, key = self._files
            try:
                pem = (cert.read_bytes(), key.read_bytes())
                load(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), pem)
            except (ssl.SSLError, FileNotFoundError) as error:
                log.warning("keeping the previous certificate", file=str(cert), error=str(error))
            except OSError:  # out of descriptors, for example: try again next time
                return self._pem
            else:
                self._pem = pem
            self._stamp = stamp
        return self._pem

    def _stamp_now(self) -> object:
        try:
            return [(it.st_ino, it.st_size, it.st_mtime_ns) for it in map(os.stat, self._files)]
        except OSError:
            return None


def load(context: ssl.SSLContext, pem: tuple[bytes, bytes]) -> None:
    """Give a context a certificate and its key. Raises OSError, of which ssl.SSLError is one."""
    with open(memory_file("cert"), "wb", 0) as cert, open(memory_file("key"), "wb", 0) as key:
        cert.write(pem[0])
        key.write(pem[1])
        paths = [f"/proc/self/fd/{each.fileno()}" for each in (cert, key)]
        context.load_cert_chain(paths[0], paths[1], password="")


class ReloadingContext(ssl.SSLContext):
    """Presents on each new connection the certificate that is in its files by then."""

    def follow(self, pair: KeyPair, *others: ssl.SSLContext) -> None:
        """Load a key pair now and whenever it changes, also into `others`. Raises OSError."""
        self._pair = pair
        self._others = others
        self._loaded: tuple[bytes, bytes] | None = None
        self._reload()

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        """Begin a connection of an event loop."""
        self._reload()
        return super().wrap_bio(*arguments, **options)

    def wrap_socket(self, *arguments: Any, **options: Any) -> ssl.SSLSocket:
        """Begin a blocking connection."""
        self._reload()
        return super().wrap_socket(*arguments, **options)

    def _reload(self) -> None:
        pem = self._pair.newest()
        if pem != self._loaded:
            for context in (self, *self._others):
                load(context, pem)
            self._loaded = pem
