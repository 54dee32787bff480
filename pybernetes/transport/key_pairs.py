"""A certificate and key whose files may be replaced while they are in use."""

import os
import ssl
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from pybernetes.linux.memory_files import path_to
from pybernetes.logs import get_logger

from .ca_bundles import CaBundle, trust

_SETTINGS = (
    "check_hostname",
    "verify_mode",
    "verify_flags",
    "minimum_version",
    "maximum_version",
    "options",
)
"""The attributes that `ReloadingContext.successor` copies to the new context."""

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
        """Return a value that changes when either file does; None if one is missing."""
        try:
            return [
                (stat.st_ino, stat.st_size, stat.st_mtime_ns) for stat in map(os.stat, self._files)
            ]
        except OSError:
            return None


def load(context: ssl.SSLContext, pem: tuple[bytes, bytes]) -> None:
    """Load a certificate and key into a context. Raises OSError, including ssl.SSLError."""
    cert_pem, key_pem = pem
    # The ssl module loads only from paths, so `path_to` provides the bytes as files.
    with path_to(cert_pem) as cert, path_to(key_pem) as key:
        context.load_cert_chain(cert, key, password="")


class ReloadingContext(ssl.SSLContext):
    """An SSLContext that reloads its certificate and CAs for each new connection.

    OpenSSL cannot remove a CA from a context, so new connections go to a successor once the CAs
    have changed. It has its own session cache and ticket keys: no earlier session is resumed.
    """

    bundle: CaBundle | None = None
    _protocols: tuple[str, ...] = ()
    _successor: "ReloadingContext | None" = None

    def follow(self, pair: KeyPair, *others: ssl.SSLContext) -> None:
        """Load a key pair now and whenever it changes, also into `others`. Raises OSError."""
        self.pair = pair
        self._others = others
        self._loaded: tuple[bytes, bytes] | None = None
        self._reload()

    def follow_ca(self, bundle: CaBundle) -> None:
        """Trust the CAs of a bundle, now and whenever it changes. Raises OSError."""
        self._trusted = bundle.newest()
        self.bundle = bundle
        trust(self, self._trusted)

    def version(self) -> object:
        """Return a value that changes when a client should replace its open connections.

        That is when the key pair has changed, or a CA has been removed from the bundle.
        """
        return self.pair.newest(), self.bundle and self.bundle.removals()

    def set_alpn_protocols(self, alpn_protocols: Iterable[str]) -> None:
        """Set the protocols, for successors too."""
        self._protocols = tuple(alpn_protocols)
        super().set_alpn_protocols(self._protocols)
        if self._successor is not None:
            self._successor.set_alpn_protocols(self._protocols)

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        """Start an event loop's connection with the current context."""
        return ssl.SSLContext.wrap_bio(self._refresh(), *arguments, **options)

    def wrap_socket(self, *arguments: Any, **options: Any) -> ssl.SSLSocket:
        """Start a blocking connection with the current context."""
        return ssl.SSLContext.wrap_socket(self._refresh(), *arguments, **options)

    def successor(self, ca: bytes) -> "ReloadingContext":
        """Return a context like this one that trusts other CAs."""
        context = ReloadingContext(self.protocol)
        for name in _SETTINGS:
            setattr(context, name, getattr(self, name))
        trust(context, ca)
        context.follow(self.pair)
        return context

    def _refresh(self) -> "ReloadingContext":
        """Pick up changed files, and return the context for a new connection."""
        if self.bundle is not None and (ca := self.bundle.newest()) != self._trusted:
            self._successor = self.successor(ca)
            self._trusted = ca
            self._successor.set_alpn_protocols(self._protocols)
        current = self._successor or self
        current._reload()
        return current

    def _reload(self) -> None:
        pem = self.pair.newest()
        if pem != self._loaded:
            for context in (self, *self._others):
                load(context, pem)
            self._loaded = pem
