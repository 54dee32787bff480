"""Reuses the work done for a new object on later ones that differ only in name.

A workload creates hundreds of pods from one template. The stored pod depends only on the request
body, apart from its name, UID and timestamps. So a finished object is cached as a template with
these three placeholders, which are filled in for later creates.
"""

import re
from collections.abc import Hashable, Sequence
from typing import Final

from pybernetes.machinery import names
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from ..watching.entry import value_of

TEMPLATES_MAX: Final = 256
"""FIFO cache size; far more than the number of workloads that scale up at once."""

BYTES_MAX: Final = 32 << 10
"""Larger request bodies are not cached."""

_GAPS: Final = re.compile(rb"\\u0000(name|uid|time)")
_NAME, _UID, _TIME = "\0name", "\0uid", "\0time"

Key = tuple[Hashable, bytes]
"""The object's destination and admission inputs, and its JSON without the name."""


def without_name(sent: bytes, name: str) -> bytes | None:
    """Return the JSON of a new object without its name.

    Returns None if the object is too large, repeats its name elsewhere, has a name that needs full
    validation, or has managedFields, whose timestamps must be preserved.
    """
    if len(sent) > BYTES_MAX or b"\\u0000" in sent or b'"managedFields"' in sent:
        return None
    if name:
        if names.dns1123_label(name):
            return None
        quoted = b'"%b"' % name.encode()
        if sent.count(quoted) != 1:
            return None
        sent = sent.replace(quoted, b"")
    return sent


@dataclass(frozen=True, slots=True)
class ObjectTemplate:
    """A stored object with placeholders for its name, UID and timestamps."""

    parts: Sequence[bytes]
    """Literal bytes, alternating with placeholder names."""
    warnings: Sequence[str]
    """The API warnings to return for each create."""

    def instantiate(self, name: str, uid: str, time: str) -> bytes:
        """Fill in the placeholders and return the bytes to store."""
        filling = {b"name": name.encode(), b"uid": uid.encode(), b"time": time.encode()}
        parts = list(self.parts)
        parts[1::2] = [filling[gap] for gap in parts[1::2]]
        return b"".join(parts)


class ObjectTemplates:
    """A cache of object templates, keyed by request body."""

    def __init__(self) -> None:
        self._known: dict[Key, ObjectTemplate] = {}
        self._seen: dict[int, None] = {}

    def is_repeated(self, sent: bytes) -> bool:
        """Record a request body; return whether it was seen recently, and so is worth a
        template.
        """
        digest = hash(sent)
        if digest in self._seen:
            return True
        if len(self._seen) >= TEMPLATES_MAX:
            del self._seen[next(iter(self._seen))]
        self._seen[digest] = None
        return False

    def forget(self, sent: bytes) -> None:
        """Remove a body that `is_repeated` recorded."""
        self._seen.pop(hash(sent), None)

    def get(self, key: Key) -> ObjectTemplate | None:
        """Return the cached template, or None."""
        return self._known.get(key)

    def add(self, key: Key, made: Json, warnings: Sequence[str] = ()) -> None:
        """Cache a finished object as a template."""
        metadata = {**made["metadata"], "name": _NAME, "uid": _UID, "creationTimestamp": _TIME}
        entries = metadata.get("managedFields") or ()
        metadata["managedFields"] = [{**entry, "time": _TIME} for entry in entries]
        if len(self._known) >= TEMPLATES_MAX:
            del self._known[next(iter(self._known))]
        parts = _GAPS.split(value_of({**made, "metadata": metadata}))
        self._known[key] = ObjectTemplate(parts, tuple(warnings))
