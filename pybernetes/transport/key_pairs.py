"""A certificate and key whose files may be replaced while they are in use."""

import os
import ssl
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from pybernetes.linux.memory_files import path_to
from pybernetes.logs import get_logger

from .ca_bundles import CaBundle, trust

_COPIED_SETTINGS = (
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
    """The files of a certificate and its key, reloaded on change, keeping the last valid pair."""

    def __init__(self, cert: Path, key: Path) -> None:
        """Read the files. Raises OSError."""
        self._files = (cert.absolute(), key.absolute())
        self._loaded_stamp = self._read_file_stamp()
        self._pem = (cert.read_bytes(), key.read_bytes())

    def newest(self) -> tuple[bytes, bytes]:
        """Return certificate and key (PEM). Files that are missing or mismatched are ignored."""
        stamp = self._read_file_stamp()
        if stamp != self._loaded_stamp:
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
            self._loaded_stamp = stamp
        return self._pem

    def _read_file_stamp(self) -> object:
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
    # The ssl module loads only from paths.
    with path_to(cert_pem) as cert, path_to(key_pem) as key:
        context.load_cert_chain(cert, key, password="")


class ReloadingContext(ssl.SSLContext):
    """An SSLContext that reloads its certificate and CAs for each new connection.

    OpenSSL cannot remove a CA from a context, so new connections go to a successor once the CAs
    have changed. The successor has its own session cache and ticket keys, so no earlier session is
    resumed.
    """

    bundle: CaBundle | None = None
    _alpn_protocols: tuple[str, ...] = ()
    _successor: ReloadingContext | None = None

    def follow(self, pair: KeyPair, *others: ssl.SSLContext) -> None:
        """Load a key pair now and whenever it changes, also into `others`. Raises OSError."""
        self.pair = pair
        self._other_contexts = others
        self._loaded_pem: tuple[bytes, bytes] | None = None
        self._reload_key_pair()

    def follow_ca(self, bundle: CaBundle) -> None:
        """Trust the CAs of a bundle, now and whenever it changes. Raises OSError."""
        self._trusted_pem = bundle.newest()
        self.bundle = bundle
        trust(self, self._trusted_pem)

    def version(self) -> object:
        """Return a value that changes when a client should replace its open connections.

        That is when the key pair has changed, or a CA has been removed from the bundle.
        """
        key_pair_pem = self.pair.newest()
        ca_removals = None if self.bundle is None else self.bundle.removals()
        return key_pair_pem, ca_removals

    def set_alpn_protocols(self, alpn_protocols: Iterable[str]) -> None:
        """Set the protocols, for successors too."""
        self._alpn_protocols = tuple(alpn_protocols)
        super().set_alpn_protocols(self._alpn_protocols)
        if self._successor is not None:
            self._successor.set_alpn_protocols(self._alpn_protocols)

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        """Start an event loop's connection with the current context."""
        return ssl.SSLContext.wrap_bio(self._refresh_current_context(), *arguments, **options)

    def wrap_socket(self, *arguments: Any, **options: Any) -> ssl.SSLSocket:
        """Start a blocking connection with the current context."""
        return ssl.SSLContext.wrap_socket(self._refresh_current_context(), *arguments, **options)

    def successor(self, ca: bytes) -> ReloadingContext:
        """Return a context like this one that trusts other CAs."""
        context = ReloadingContext(self.protocol)
        for name in _COPIED_SETTINGS:
            setattr(context, name, getattr(self, name))
        trust(context, ca)
        context.follow(self.pair)
        return context

    def _refresh_current_context(self) -> ReloadingContext:
        """Pick up changed files, and return the context for a new connection."""
        if self.bundle is not None and (ca := self.bundle.newest()) != self._trusted_pem:
            self._successor = self.successor(ca)
            self._trusted_pem = ca
            self._successor.set_alpn_protocols(self._alpn_protocols)
        current = self._successor or self
        current._reload_key_pair()
        return current

    def _reload_key_pair(self) -> None:
        pem = self.pair.newest()
        if pem != self._loaded_pem:
            for context in (self, *self._other_contexts):
                load(context, pem)
            self._loaded_pem = pem
