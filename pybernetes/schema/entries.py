"""managedFields entries: which field manager owns which fields, and since when.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/
{managedfields,capmanagers}.go.
"""

import json
from collections.abc import Iterable
from typing import Any, Final

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized

from . import fieldsets
from .fieldsets import Fields

UPDATE = "Update"
APPLY = "Apply"
ANCIENT: Final = "ancient-changes"
"""The name of the manager that the oldest Update entries are merged into."""
UPDATERS_MAX: Final = 10
"""Maximum Update entries; beyond it, the oldest are merged into one per version."""

DEPTH_MAX: Final = 64
"""Maximum depth of a field path."""


_STEP_PREFIXES: Final = frozenset({"f:", "k:", "v:", "i:"})
"""How a key in FieldsV1 starts: it names a field, or a list item by its key, value or index."""


@dataclass(frozen=True, slots=True)
class Manager:
    """A field manager: its name, operation, API version and subresource."""

    name: str
    operation: str
    api_version: str
    subresource: str = ""

    @property
    def identity(self) -> str:
        """The key that identifies and orders managers; for Apply it excludes the version."""
        return _identity(self)


@memoized
def _identity(manager: Manager) -> str:
    entry = {"manager": manager.name} if manager.name else {}
    entry["operation"] = manager.operation
    if manager.operation != APPLY:
        entry["apiVersion"] = manager.api_version
    if manager.subresource:
        entry["subresource"] = manager.subresource
    return json.dumps(entry, ensure_ascii=False, separators=(",", ":"))


@dataclass(frozen=True, slots=True)
class Owned:
    """The fields that one manager owns."""

    fields: Fields
    time: str
    """The time at which the fields last changed."""


Managers = dict[Manager, Owned]
"""The parsed form of an object's managedFields."""


def read(entries: Any, *, is_stored: bool = False) -> Managers:
    """Parse managedFields entries. The result is empty if any entry is malformed.

    `is_stored` means that they come from storage, so their field sets are valid and sorted already.
    """
    by_identity: dict[str, tuple[Manager, Owned]] = {}
    for entry in entries or ():
        operation = entry.get("operation")
        fields = entry.get("fieldsV1") or {}
        manager = Manager(
            name=entry.get("manager") or "",
            operation=operation or "",
            api_version=entry.get("apiVersion") or "",
            subresource=entry.get("subresource") or "",
        )
        if operation not in (UPDATE, APPLY) or not manager.api_version:
            return {}
        if entry.get("fieldsType") != "FieldsV1":
            return {}
        if not is_stored:
            if not _is_field_set(fields):
                return {}
            fields = fieldsets.ordered(fields)
        fields = fieldsets.escaped(fields)
        by_identity[manager.identity] = manager, Owned(fields, entry.get("time") or "")
    return dict(by_identity.values())


def _is_field_set(fields: Any, depth: int = 0) -> bool:
    """Return whether a value is a valid FieldsV1 set: nested objects keyed by path element."""
    if not isinstance(fields, dict) or depth >= DEPTH_MAX:
        return False
    for step, children in fields.items():
        is_valid_step = step == fieldsets.SELF or step[:2] in _STEP_PREFIXES
        if not is_valid_step or not _is_field_set(children, depth + 1):
            return False
    return True


def write(managers: Managers) -> list[Json]:
    """Return the sorted managedFields entries."""
    entries = []
    for manager, owned in sorted(managers.items(), key=_order):
        if not owned.fields:
            continue
        entry: Json = {"manager": manager.name} if manager.name else {}
        entry |= {"operation": manager.operation, "apiVersion": manager.api_version}
        if owned.time:
            entry["time"] = owned.time
        entry |= {"fieldsType": "FieldsV1", "fieldsV1": owned.fields}
        if manager.subresource:
            entry["subresource"] = manager.subresource
        entries.append(entry)
    return entries


def _order(item: tuple[Manager, Owned]) -> tuple[str, str, str, str, str]:
    manager, owned = item
    return manager.operation, owned.time, manager.name, manager.api_version, manager.subresource


def capped(managers: Managers) -> Managers:
    """Merge the oldest Update entries of each version until at most UPDATERS_MAX remain."""
    updates = [manager for manager in managers if manager.operation == UPDATE]
    if len(updates) <= UPDATERS_MAX:
        return managers
    result = dict(managers)
    oldest_by_version: dict[str, Manager] = {}
    count = len(updates)
    for manager in _oldest_first(updates, managers):
        if count <= UPDATERS_MAX:
            break
        version = manager.api_version
        # A version's oldest entry has nothing to be merged with yet. When a second one follows, the
        # oldest is renamed to ANCIENT, and the later ones are merged into it.
        if version not in oldest_by_version:
            oldest_by_version[version] = manager
            continue
        ancient = Manager(ANCIENT, UPDATE, version)
        if ancient not in result:
            result[ancient] = result.pop(oldest_by_version[version])
        owned = result[manager]
        merged = fieldsets.union(owned.fields, result[ancient].fields)
        if manager != ancient:
            del result[manager]
        result[ancient] = Owned(merged, owned.time)
        count -= 1
    return result


def _oldest_first(updates: Iterable[Manager], managers: Managers) -> list[Manager]:
    return sorted(updates, key=lambda manager: (managers[manager].time, manager.identity))
