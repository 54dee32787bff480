"""Host names: parsing, and lookup with wildcards at a cost independent of the number of names."""

import re
from collections.abc import Iterable
from typing import Final

from pybernetes.formats.http1 import HttpError
from pybernetes.primitives.memo import memoized

_AUTHORITY: Final = re.compile(rb"([\w.-]{0,254}|\[[0-9A-Fa-f:.]{2,45}\])(?::(\d{0,5}))?")
"""Matches a Host header, such as `example.com:8080` or `[::1]`; captures the host and port."""


@memoized
def parse_authority(authority: bytes) -> tuple[str, bytes]:
    """Return the host name in lower case, and the port if there is one. Raises HttpError."""
    match = _AUTHORITY.fullmatch(authority)
    if match is None:
        raise HttpError(400, "malformed Host header")
    host, port = match.groups(b"")
    return host.decode().lower().removesuffix("."), port


class HostTable[T]:
    """Values by host name, by `*.suffix`, or for any host (the empty name)."""

    def __init__(self, entries: Iterable[tuple[str, T]]) -> None:
        self._values: dict[str, list[T]] = {}
        for name, value in entries:
            self._values.setdefault(name, []).append(value)
        self._any = self._values.pop("", [])
        self._has_wildcards = any(name.startswith("*") for name in self._values)

    def matches(self, host: str) -> list[T]:
        """Return the values for a host, the most specific first. The list must not be changed."""
        values = self._values.get(host)
        if not self._has_wildcards:
            return self._any if values is None else values + self._any
        values = [*values] if values else []
        # For `a.b.com`, try `*.b.com` and then `*.com`.
        dot = host.find(".", 1)
        while dot > 0:
            values += self._values.get("*" + host[dot:], ())
            dot = host.find(".", dot + 1)
        return values + self._any

    def best(self, host: str) -> T | None:
        """Return the most specific value for a host."""
        values = self.matches(host)
        return values[0] if values else None
