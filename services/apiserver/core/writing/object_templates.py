"""Reuses the work done for a new object on later ones that differ only in name.

The pods of one workload are made by the hundred from one template. All that the server decides
about such a pod follows from what it was sent, save its name, its uid and the time. So a finished
one is kept as a template with three kinds of gaps, which are filled for the next ones.
"""

import re
from collections.abc import Hashable, Sequence
from typing import Final

from pybernetes.machinery import names
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from ..watching.entry import value_of

TEMPLATES_MAX: Final = 256
"""The oldest is forgotten for one more: far more than there are workloads in a hurry."""

BYTES_MAX: Final = 32 << 10
"""What was sent for a larger object is not kept."""

_GAPS: Final = re.compile(rb"\\u0000(name|uid|time)")
_NAME, _UID, _TIME = "\0name", "\0uid", "\0time"

Key = tuple[Hashable, bytes]
"""Where an object goes and what admission depends on, and its JSON without its name."""


def without_name(sent: bytes, name: str) -> bytes | None:
    """Return the JSON of a new object without its name.

    None: it is too large, says its name in more than one place, has one that has to be judged, or
    brings along accounts of its fields, whose times stay as they are.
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
    """What the objects of one kind have in common."""

    parts: Sequence[bytes]
    """Every second one is the name of a gap."""
    warnings: Sequence[str]
    """What the author of each is to be told."""

    def instantiate(self, name: str, uid: str, time: str) -> bytes:
        """Return what the store is to hold of the next such object."""
        filling = {b"name": name.encode(), b"uid": uid.encode(), b"time": time.encode()}
        parts = list(self.parts)
        parts[1::2] = [filling[gap] for gap in parts[1::2]]
        return b"".join(parts)


class ObjectTemplates:
    """The objects made last, by what was sent for them."""

    def __init__(self) -> None:
        self._known: dict[Key, ObjectTemplate] = {}
        self._seen: dict[int, None] = {}

    def is_repeated(self, sent: bytes) -> bool:
        """Note what was sent; return whether it was sent recently, and so is worth a template."""
        digest = hash(sent)
        if digest in self._seen:
            return True
        if len(self._seen) >= TEMPLATES_MAX:
            del self._seen[next(iter(self._seen))]
        self._seen[digest] = None
        return False

    def forget(self, sent: bytes) -> None:
        """Undo the note of `is_repeated`."""
        self._seen.pop(hash(sent), None)

    def get(self, key: Key) -> ObjectTemplate | None:
        """Return the template of an object to be; None: there was none like it."""
        return self._known.get(key)

    def add(self, key: Key, made: Json, warnings: Sequence[str] = ()) -> None:
        """Keep what has been made of an object."""
        metadata = {**made["metadata"], "name": _NAME, "uid": _UID, "creationTimestamp": _TIME}
        entries = metadata.get("managedFields") or ()
        metadata["managedFields"] = [{**entry, "time": _TIME} for entry in entries]
        if len(self._known) >= TEMPLATES_MAX:
            del self._known[next(iter(self._known))]
        parts = _GAPS.split(value_of({**made, "metadata": metadata}))
        self._known[key] = ObjectTemplate(parts, tuple(warnings))
