"""A cache of the results of `normalise.py` for the `spec` of objects.

The pods of one workload, and the status updates of one object, repeat the same spec. A lookup takes
a quarter of the time of normalising it.
"""

from typing import Final

import orjson

from pybernetes.machinery.resource import Json
from pybernetes.primitives.trimmed import trimmed

from .types import Type

SPECS_MAX: Final = 512
"""Maximum entries; the oldest is evicted first."""

BYTES_MAX: Final = 64 << 10
"""Larger specs are not cached."""

TOTAL_BYTES_MAX: Final = 8 << 20
"""Total size of all keys and values; workload specs are small."""

BYTES_MIN: Final = 512
"""Smaller specs are as fast to normalise as to look up."""

Key = tuple[Type, bytes]


class SpecCache:
    """Normalised specs, keyed by type and original JSON."""

    def __init__(self) -> None:
        self._entries: dict[Key, bytes] = {}
        self._bytes = 0

    def key(self, type_: Type, spec: object) -> Key | None:
        """Return a spec's cache key; None if it is not worth caching or not valid JSON."""
        if spec.__class__ is not dict:
            return None
        try:
            raw = orjson.dumps(spec)
        except orjson.JSONEncodeError:
            return None
        return (type_, raw) if BYTES_MIN <= len(raw) <= BYTES_MAX else None

    def get(self, key: Key) -> Json | None:
        """Return a fresh copy of a normalised spec; None on a miss."""
        cached = self._entries.get(key)
        if cached is None:
            return None
        spec: Json = orjson.loads(cached)
        return spec

    def add(self, key: Key, normalised: Json) -> None:
        """Cache the normalised form of a valid spec."""
        encoded = trimmed(orjson.dumps(normalised))
        type_, original = key
        self._entries[type_, trimmed(original)] = encoded
        self._bytes += len(original) + len(encoded)
        while len(self._entries) > SPECS_MAX or self._bytes > TOTAL_BYTES_MAX:
            oldest = next(iter(self._entries))
            _, oldest_original = oldest
            self._bytes -= len(oldest_original) + len(self._entries.pop(oldest))
