"""A cache of normalised specs.

The pods of one workload, and the updates of one object's status, carry the same spec again and
again: looking it up takes a quarter of the time that normalising it takes.
"""

from typing import Final

import orjson

from pybernetes.machinery.resource import Json
from pybernetes.machinery.trimmed import trimmed

from .types import Type

SPECS_MAX: Final = 512
"""The oldest is forgotten for one more."""

BYTES_MAX: Final = 64 << 10
"""A larger spec is not remembered."""

TOTAL_BYTES_MAX: Final = 8 << 20
"""Of all specs together, as they were and as they became: those of workloads are small."""

BYTES_MIN: Final = 512
"""A smaller one is normalised as quickly."""

Key = tuple[Type, bytes]


class SpecCache:
    """Normalised specs by type and by what they were."""

    def __init__(self) -> None:
        self._known: dict[Key, bytes] = {}
        self._bytes = 0

    def key(self, type_: Type, spec: object) -> Key | None:
        """Return what a spec is remembered by; None: it is not worth it, or no JSON."""
        if spec.__class__ is not dict:
            return None
        try:
            raw = orjson.dumps(spec)
        except orjson.JSONEncodeError:
            return None
        return (type_, raw) if BYTES_MIN <= len(raw) <= BYTES_MAX else None

    def get(self, key: Key) -> Json | None:
        """Return a normalised spec, the caller's own; None: never seen."""
        known = self._known.get(key)
        if known is None:
            return None
        spec: Json = orjson.loads(known)
        return spec

    def add(self, key: Key, normalised: Json) -> None:
        """Remember what became of a spec that had no fault."""
        made = trimmed(orjson.dumps(normalised))
        self._known[key[0], trimmed(key[1])] = made
        self._bytes += len(key[1]) + len(made)
        while len(self._known) > SPECS_MAX or self._bytes > TOTAL_BYTES_MAX:
            oldest = next(iter(self._known))
            self._bytes -= len(oldest[1]) + len(self._known.pop(oldest))
