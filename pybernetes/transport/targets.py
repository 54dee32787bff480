"""The servers that a gRPC channel may connect to, and the order in which it tries them."""

import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from pybernetes.logs import get_logger
from pybernetes.machinery.names import PORT_MAX

log = get_logger("rpc")

FILE: Final = "file:"

STAGGER_S: Final = 0.25
"""How long a server may take to respond before the next one is tried too (RFC 8305)."""

AVOIDED_S: Final = 30.0
"""For this long after a server has failed, it goes to the end of the order."""

MIN_CONNECTION_AGE_S: Final = 0.5
"""The minimum age of a connection before an error makes the channel switch servers.

An error that arrives sooner may still be from the previous server.
"""


def is_list(target: str) -> bool:
    """Return whether a target may name several servers."""
    return target.startswith(FILE) or ("," in target and not target.startswith("unix:"))


def check(target: str) -> None:
    """Raise ValueError unless this is `host:port`, a list of them, `file:PATH` or `unix:PATH`."""
    if target in (FILE, "unix:"):
        raise ValueError("the path is missing")
    if not target.startswith((FILE, "unix:")):
        _check_addresses(target.split(","))


def _check_addresses(addresses: list[str]) -> None:
    if not addresses:
        raise ValueError("no address")
    for address in addresses:
        host, _, port = address.rpartition(":")
        is_port = port.isascii() and port.isdigit() and 0 < int(port) <= PORT_MAX
        is_host = host.split() == [host] and host.isprintable()  # not empty, and without spaces
        if not (is_port and is_host):
            raise ValueError(f"{address!r} is not host:port")


class Targets:
    """One address, a comma-separated list, or `file:PATH` with one address on each line."""

    def __init__(self, target: str) -> None:
        self._file: Path | None = None
        self._addresses: list[str] = []
        if target.startswith(FILE):
            self._file = Path(target.removeprefix(FILE))
        else:
            self._addresses = target.split(",") if is_list(target) else [target]
        self._failed_at: dict[str, float] = {}
        self._connected_at = 0.0
        self.file_error = ""
        """Why the file could not be used when it was last read."""
        with suppress(OSError, ValueError):  # reported at the first connection
            self._reload_file()

    def in_order(self) -> list[str]:
        """Return the addresses, preferred first and recently failed last.

        Reads the file again; if it is missing or damaged, the last list stays in use.
        """
        try:
            self._reload_file()
            self.file_error = ""
        except (OSError, ValueError) as error:
            problem = f"{self._file}: {getattr(error, 'strerror', None) or error}"
            if problem != self.file_error:
                log.warning("cannot read the list of servers", error=problem)
            self.file_error = problem
        cutoff_s = time.monotonic() - AVOIDED_S
        self._failed_at = {
            address: failed_s
            for address, failed_s in self._failed_at.items()
            if failed_s > cutoff_s
        }
        # Addresses without a recent failure tie at the cutoff, so they come first, as listed.
        return sorted(self._addresses, key=lambda address: self._failed_at.get(address, cutoff_s))

    def record_failure(self, address: str) -> None:
        """Try this address last for a while."""
        self._failed_at[address] = time.monotonic()

    def record_connection(self) -> None:
        """Record that a server has just been chosen."""
        self._connected_at = time.monotonic()

    def may_switch(self) -> bool:
        """Return whether an error of the chosen server is a reason to try another."""
        return (
            time.monotonic() >= self._connected_at + MIN_CONNECTION_AGE_S
            and len(self.in_order()) > 1
        )

    def _reload_file(self) -> None:
        if self._file is not None:
            addresses = list(dict.fromkeys(self._file.read_text().split()))
            _check_addresses(addresses)
            self._addresses = addresses
