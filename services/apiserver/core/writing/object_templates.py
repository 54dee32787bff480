"""Reuses the work done for a new object on later ones that differ only in name.

A workload creates hundreds of pods from one template. The stored pod depends only on the request
body, apart from its name, UID and timestamps. So a finished object is cached as a template with
these three placeholders, which are filled in for later creates.
"""

import re
from collections.abc import Hashable, Sequence
from typing import Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import BoundedCache, size_of

from .. import trees
from ..watching.entry import value_of as encode_for_store

SEEN_MAX: Final = 256
"""Remembered request bodies; far more than the number of workloads that scale up at once."""

BYTES_MAX: Final = 32 << 10
"""Larger request bodies are not cached."""

_PLACEHOLDERS: Final = re.compile(rb"\\u0000(name|uid|time)")
"""Matches the placeholders below in JSON. A request body that contains NUL is not cached."""
_NAME_PLACEHOLDER = "\0name"
_UID_PLACEHOLDER = "\0uid"
_TIME_PLACEHOLDER = "\0time"

Key = tuple[Hashable, bytes]
"""The object's destination and admission inputs, and its JSON without the name."""


def without_name(body: bytes, name: str) -> bytes | None:
    """Return the JSON of a new object without its name.

    Returns None if the object is too large, repeats its name elsewhere, has a name that needs full
    validation, or has managedFields, whose timestamps must be preserved.
    """
    if len(body) > BYTES_MAX or b"\\u0000" in body or b'"managedFields"' in body:
        return None
    if name:
        name_errors = names.dns1123_label_errors(name)
        if name_errors:
            return None
        quoted = b'"%b"' % name.encode()
        if body.count(quoted) != 1:
            return None
        body = body.replace(quoted, b"")
    return body


@dataclass(frozen=True, slots=True)
class ObjectTemplate:
    """A stored object with placeholders for its name, UID and timestamps."""

    parts: Sequence[bytes]
    """Literal bytes, alternating with placeholder names."""
    warnings: Sequence[str]
    """The API warnings to return for each create."""

    def instantiate(self, name: str, uid: str, time: str) -> bytes:
        """Fill in the placeholders and return the bytes to store."""
        values = {b"name": name.encode(), b"uid": uid.encode(), b"time": time.encode()}
        parts = list(self.parts)
        parts[1::2] = [values[placeholder] for placeholder in parts[1::2]]
        return b"".join(parts)


class ObjectTemplates:
    """A cache of object templates, keyed by request body."""

    def __init__(self) -> None:
        self._templates: BoundedCache[Key, ObjectTemplate] = BoundedCache()
        self._seen: dict[int, None] = {}
        """The hashes of recent request bodies, oldest first."""

    def is_repeated(self, body: bytes) -> bool:
        """Record a request body; return whether it was seen recently."""
        digest = hash(body)
        if digest in self._seen:
            return True
        if len(self._seen) >= SEEN_MAX:
            del self._seen[next(iter(self._seen))]
        self._seen[digest] = None
        return False

    def forget(self, body: bytes) -> None:
        """Remove a body that `is_repeated` recorded."""
        self._seen.pop(hash(body), None)

    def get(self, key: Key) -> ObjectTemplate | None:
        """Return the cached template, or None."""
        return self._templates.get(key)

    def add(self, key: Key, obj: Json, warnings: Sequence[str] = ()) -> None:
        """Cache a finished object as a template."""
        metadata = {
            **obj["metadata"],
            "name": _NAME_PLACEHOLDER,
            "uid": _UID_PLACEHOLDER,
            "creationTimestamp": _TIME_PLACEHOLDER,
        }
        entries = metadata.get("managedFields") or ()
        metadata["managedFields"] = [{**entry, "time": _TIME_PLACEHOLDER} for entry in entries]
        tree = {**obj, "metadata": metadata}
        if conditions := trees.list_at(obj, "status.conditions"):
            timed = [
                {**condition, "lastTransitionTime": _TIME_PLACEHOLDER} for condition in conditions
            ]
            tree["status"] = {**obj["status"], "conditions": timed}
        parts = _PLACEHOLDERS.split(encode_for_store(tree))
        template = ObjectTemplate(parts, tuple(warnings))
        _, body = key
        self._templates.put(key, template, size_of(body, template))
