"""A file of trusted CA certificates that may be replaced while it is in use."""

import asyncio
import ssl
from collections.abc import Callable
from functools import lru_cache, partial
from pathlib import Path
from typing import Final

from pybernetes.formats.certificates import certificates_in
from pybernetes.linux.memory_files import path_to
from pybernetes.logs import get_logger
from pybernetes.tasks import until_tick_s

CHECK_S: Final = 1.0
"""The polling interval for a changed bundle; new connections also trigger a check."""

log = get_logger("tls")


class CaBundle:
    """A CA bundle file that is reloaded on change, keeping its last valid content."""

    def __init__(self, file: Path) -> None:
        """Read the file. Raises OSError."""
        self._file = file.absolute()
        self._loaded_stamp = self._read_file_stamp()
        self._pem = file.read_bytes()
        self._removal_count = 0
        self._pollers: dict[asyncio.AbstractEventLoop, _Poller] = {}

    def newest(self) -> bytes:
        """Reload the file if it has changed, and return the certificates (PEM).

        If the file is missing or damaged, return its last valid content.
        """
        stamp = self._read_file_stamp()
        if stamp != self._loaded_stamp:
            try:
                pem = self._file.read_bytes()
                # Validate the certificates by loading them into a throwaway context.
                trust(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), pem)
            except (ssl.SSLError, FileNotFoundError) as error:
                log.warning("keeping the previous CAs", file=str(self._file), error=str(error))
            except OSError:  # out of descriptors, for example: try again next time
                return self._pem
            else:
                old_cas = certificate_set(self._pem)
                new_cas = certificate_set(pem)
                if not old_cas.issubset(new_cas):
                    self._removal_count += 1
                self._pem = pem
            self._loaded_stamp = stamp
        return self._pem

    def removals(self) -> int:
        """Return how many reloads have removed a CA. Callers use it to detect withdrawn trust."""
        self.newest()  # reloads the file, which updates the count
        return self._removal_count

    def follow(self, on_change: Callable[[], None]) -> Callable[[], None]:
        """Call `on_change` within CHECK_S of each change; return the function that stops this."""
        loop = asyncio.get_running_loop()
        if loop not in self._pollers:
            self._pollers[loop] = _Poller(self._read_version)
        self._pollers[loop].version_by_follower[on_change] = self._read_version()
        return partial(self._unfollow, loop, on_change)

    def _unfollow(self, loop: asyncio.AbstractEventLoop, on_change: Callable[[], None]) -> None:
        if (poller := self._pollers.get(loop)) is not None:
            poller.version_by_follower.pop(on_change, None)
            if not poller.version_by_follower:
                self._pollers.pop(loop).timer.cancel()

    def _read_version(self) -> object:
        """Return a value that changes whenever the trusted certificates do."""
        return self.newest(), self._removal_count

    def _read_file_stamp(self) -> object:
        """Return a value that changes when the file does; None if it is missing."""
        try:
            file_stat = self._file.stat()
        except OSError:
            return None
        return file_stat.st_ino, file_stat.st_size, file_stat.st_mtime_ns


class _Poller:
    """One timer for all followers of a bundle on an event loop."""

    def __init__(self, read_version: Callable[[], object]) -> None:
        self._read_version = read_version
        self.version_by_follower: dict[Callable[[], None], object] = {}
        """The last version delivered to each follower."""
        self.timer = self._schedule()

    def _schedule(self) -> asyncio.TimerHandle:
        # Waking at whole multiples of CHECK_S lets periodic tasks share one wake-up.
        return asyncio.get_running_loop().call_later(until_tick_s(CHECK_S), self._check)

    def _check(self) -> None:
        self.timer = self._schedule()
        version = self._read_version()
        for on_change in list(self.version_by_follower):
            if on_change not in self.version_by_follower:
                continue  # an earlier callback has removed this follower
            if self.version_by_follower[on_change] != version:
                self.version_by_follower[on_change] = version
                on_change()


def ca_bundle(file: Path) -> CaBundle:
    """Return the bundle that the process shares for a file. Raises OSError."""
    # Only the directory is resolved, so a file that is a symlink can get a new target.
    return _cached_bundle(file.parent.resolve() / file.name)


@lru_cache(maxsize=100)
def _cached_bundle(file: Path) -> CaBundle:
    return CaBundle(file)


def certificate_set(pem: bytes) -> set[bytes]:
    """Return the set of certificates in a bundle, without whitespace, so that they compare."""
    return {b"".join(certificate.split()) for certificate in certificates_in(pem)}


def trust(context: ssl.SSLContext, pem: bytes) -> None:
    """Add CAs to a context. Raises OSError, including ssl.SSLError."""
    # Pass a temporary file, because the `cadata` argument refuses comments that are not ASCII.
    with path_to(pem) as path:
        context.load_verify_locations(path)
