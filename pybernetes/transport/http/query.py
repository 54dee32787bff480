"""Parses URL query parameters as Kubernetes does."""

import re
from collections.abc import Sequence

from pybernetes.machinery.errors import BadRequest

_INTEGER = re.compile(r"[+-]?[0-9]{1,18}")
"""At most 18 digits, which always fit in 64 bits."""


class Query:
    """The query parameters of a URL; a name may be repeated."""

    def __init__(self, pairs: Sequence[tuple[str, str]]) -> None:
        self._values: dict[str, list[str]] = {}
        for name, value in pairs:
            self._values.setdefault(name, []).append(value)

    def __contains__(self, name: object) -> bool:
        return name in self._values

    def text(self, name: str) -> str:
        """Return the first value, or "" if the parameter is absent."""
        return self._values.get(name, [""])[0]

    def all(self, name: str) -> list[str]:
        """Return every value."""
        return self._values.get(name, [])

    def pairs(self) -> list[tuple[str, str]]:
        """Return every name with each of its values."""
        return [(name, value) for name, values in self._values.items() for value in values]

    def flag(self, name: str) -> bool:
        """Return a boolean parameter; a bare `?watch` is true."""
        return bool(self.optional_flag(name))

    def optional_flag(self, name: str) -> bool | None:
        """Return a boolean parameter, or None if absent. Only `0` and `false` are false.

        Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/runtime/conversion.go.
        """
        if name not in self._values:
            return None
        return self._values[name][0].lower() not in ("0", "false")

    def number(self, name: str) -> int | None:
        """Return an integer parameter, or None if absent. Raises BadRequest."""
        value = self.text(name)
        if not value:
            return None
        if not _INTEGER.fullmatch(value):
            raise BadRequest(f"{name}: Invalid value: {value!r}: must be an integer")
        return int(value)


NO_QUERY = Query(())
