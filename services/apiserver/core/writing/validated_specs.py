"""A cache of specs that passed validation, so that they are not validated again.

The pods of one workload differ in nothing but their metadata: of a thousand of them one is judged.
"""

from typing import Final

import orjson

from pybernetes.machinery.resource import Json
from pybernetes.machinery.trimmed import trimmed

from ..resource import Strategy

SPECS_MAX: Final = 512
"""The oldest is forgotten for one more: far more than there are workloads in a hurry."""

BYTES_MAX: Final = 64 << 10
"""A larger spec is not remembered."""

Key = tuple[Strategy, bytes]


class ValidatedSpecs:
    """The specs, by what they consist of."""

    def __init__(self) -> None:
        self._keys: dict[Key, None] = {}

    def key(self, strategy: Strategy, obj: Json) -> Key | None:
        """Return what an object's spec is remembered by; None: the kind looks at more than that."""
        if not strategy.validates_spec_only:
            return None
        raw = orjson.dumps(obj.get("spec"))
        return (strategy, raw) if len(raw) <= BYTES_MAX else None

    def __contains__(self, key: Key | None) -> bool:
        return key in self._keys

    def add(self, key: Key | None) -> None:
        """Remember a spec."""
        if key is None or key in self._keys:
            return
        if len(self._keys) >= SPECS_MAX:
            del self._keys[next(iter(self._keys))]
        self._keys[key[0], trimmed(key[1])] = None
