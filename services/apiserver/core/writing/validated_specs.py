"""A cache of specs that passed validation, so that they are not validated again.

The pods of one workload differ only in metadata, so one validation covers them all.
"""

from typing import Final

import orjson

from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import BoundedCache
from pybernetes.primitives.trimmed import trimmed

from ..resource import Strategy

BYTES_MAX: Final = 64 << 10
"""Larger specs are not cached."""

Key = tuple[Strategy, bytes]
"""A resource's strategy, which holds its validation rules, and a spec as JSON."""


class ValidatedSpecs:
    """A set of valid specs, keyed by strategy and JSON."""

    def __init__(self) -> None:
        self._keys: BoundedCache[Key, None] = BoundedCache()

    def key(self, strategy: Strategy, obj: Json) -> Key | None:
        """Return an object's cache key, or None if its validation cannot be cached.

        That is so if the spec is too large, or if the strategy validates more than the spec.
        """
        if not strategy.validates_spec_only:
            return None
        raw = orjson.dumps(obj.get("spec"))
        return (strategy, raw) if len(raw) <= BYTES_MAX else None

    def __contains__(self, key: Key | None) -> bool:
        return key in self._keys

    def add(self, key: Key | None) -> None:
        """Record a spec as valid."""
        if key is not None and key not in self._keys:
            strategy, raw = key
            self._keys.put((strategy, trimmed(raw)), None)
