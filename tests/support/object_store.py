"""An in-memory object store with the API server's contract, without per-kind rules.

Revisions, optimistic concurrency, preconditions, finalizers, graceful deletion of pods, binding,
selectors and the history that watches read. No validation, no defaults, no admission.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import timedelta
from typing import Any

import orjson

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.machinery import errors, fields, labels, patch, timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

POD_GRACE_S = 30

_MERGE_KEYS = {
    "conditions": "type",
    "containers": "name",
    "ports": "port",
    "addresses": "type",
    "ownerReferences": "uid",
    "env": "name",
    "volumes": "name",
    "taints": "key",
}


@dataclass(frozen=True, slots=True)
class ObjectRef:
    """Identifies a collection, or one object in it."""

    group: str
    resource: str
    namespace: str = ""
    name: str = ""
    version: str = "v1"

    def covers(self, other: ObjectRef) -> bool:
        """Whether `other` is an object of this collection."""
        return (
            self.group == other.group
            and self.resource == other.resource
            and self.namespace in ("", other.namespace)
        )


@dataclass(frozen=True, slots=True)
class Revision:
    """One write: the object before and after, or None if it did not exist."""

    number: int
    where: ObjectRef
    old: Json | None
    new: Json | None
    last: Json
    """The object in a DELETED watch event, with this revision as its resourceVersion."""


class Selection:
    """A label and a field selector together."""

    def __init__(self, label_selector: str = "", field_selector: str = "") -> None:
        self._labels = labels.parse(label_selector)
        self._fields = fields.parse(field_selector)

    def matches(self, tree: Json) -> bool:
        """Whether both selectors match the object."""
        return self._labels.matches(tree["metadata"].get("labels") or {}) and self._fields.matches(
            lambda path: _field(tree, path)
        )


class ObjectStore:
    """All objects, and every write since the last compaction."""

    def __init__(self, *, clock: Clock, ids: Ids) -> None:
        self.revision = 1
        self.compacted = 0
        self.history: list[Revision] = []
        self.on_commit: list[Callable[[], None]] = []
        self._objects: dict[ObjectRef, Json] = {}
        self._clock = clock
        self._ids = ids

    def get(self, ref: ObjectRef) -> Json:
        """Return one object. Raises NotFound."""
        stored = self._objects.get(_identity(ref))
        if stored is None:
            raise errors.NotFound(f'{ref.resource} "{ref.name}" not found')
        return stored

    def list(self, ref: ObjectRef, selection: Selection) -> list[Json]:
        """Return the matching objects, sorted by namespace and name."""
        matches = [
            (other.namespace, other.name, tree)
            for other, tree in self._objects.items()
            if ref.covers(other) and selection.matches(tree)
        ]
        return [tree for _, _, tree in sorted(matches, key=lambda entry: entry[:2])]

    def events(
        self, ref: ObjectRef, selection: Selection, after: int
    ) -> Iterator[tuple[int, str, Json]]:
        """Yield (revision, type, object) of each change after a revision. Raises Gone."""
        if after < self.compacted:
            raise errors.Gone(f"too old resource version: {after} ({self.compacted})")
        for entry in self.history[self._position(after) :]:
            if ref.covers(entry.where):
                matched_before = entry.old is not None and selection.matches(entry.old)
                matches_now = entry.new is not None and selection.matches(entry.new)
                if matches_now and entry.new is not None:
                    yield entry.number, "MODIFIED" if matched_before else "ADDED", entry.new
                elif matched_before:
                    yield entry.number, "DELETED", entry.last

    def create(self, ref: ObjectRef, tree: Json) -> Json:
        """Store a new object. Raises AlreadyExists."""
        meta = dict(tree.get("metadata") or {})
        if not meta.get("name") and meta.get("generateName"):
            meta["name"] = meta["generateName"] + self._ids.suffix()
        if not meta.get("name"):
            raise errors.Invalid("metadata.name: Required value: name or generateName is required")
        ref = replace(ref, name=meta["name"])
        if ref.namespace:
            meta["namespace"] = ref.namespace
        if _identity(ref) in self._objects:
            raise errors.AlreadyExists(f'{ref.resource} "{ref.name}" already exists')
        meta |= {
            "uid": self._ids.uid(),
            "creationTimestamp": timestamps.format(self._clock.now()),
            "generation": 1,
        }
        return self._commit(ref, tree | {"metadata": meta})

    def update(self, ref: ObjectRef, tree: Json, subresource: str = "") -> Json:
        """Replace an object or its status. Raises NotFound, Conflict."""
        old = self.get(ref)
        meta = tree.get("metadata") or {}
        _check(ref, old, meta.get("uid"), meta.get("resourceVersion"))
        if subresource == "status":
            new = old | {"status": tree.get("status") or {}}
        else:
            immutable = (
                "uid",
                "creationTimestamp",
                "deletionTimestamp",
                "deletionGracePeriodSeconds",
            )
            meta = {key: value for key, value in meta.items() if key not in immutable}
            meta |= {key: old["metadata"][key] for key in immutable if key in old["metadata"]}
            changed = tree.get("spec") != old.get("spec")
            meta["generation"] = old["metadata"].get("generation", 0) + int(changed)
            new = tree | {"metadata": meta}
            if "status" in old:
                new["status"] = old["status"]
        if _is_finished(new):
            return self._remove(ref)
        return self._commit(ref, new)

    def patch(self, ref: ObjectRef, changes: Any, kind: str, subresource: str = "") -> Json:
        """Patch an object; `kind` is `merge`, `json` or `strategic`."""
        old = self.get(ref)
        match kind:
            case "json":
                new = patch.apply_json_patch(old, changes)
            case "merge":
                new = patch.merge(old, changes)
            case "strategic":
                new = _strategic(old, changes)
            case _:
                raise errors.MethodNotAllowed(f"patch type {kind!r} is not supported")
        patch_metadata = (changes.get("metadata") or {}) if isinstance(changes, dict) else {}
        _check(ref, old, patch_metadata.get("uid"), patch_metadata.get("resourceVersion"))
        new["metadata"] = new["metadata"] | {"resourceVersion": old["metadata"]["resourceVersion"]}
        return self.update(ref, new, subresource)

    def delete(self, ref: ObjectRef, options: Json) -> Json:
        """Delete an object, or mark it terminating if it has finalizers or a grace period."""
        old = self.get(ref)
        preconditions = options.get("preconditions") or {}
        _check(ref, old, preconditions.get("uid"), preconditions.get("resourceVersion"))
        meta = dict(old["metadata"])
        grace_s = options.get("gracePeriodSeconds")
        if ref.resource == "pods" and (old.get("spec") or {}).get("nodeName"):
            default_s = old["spec"].get("terminationGracePeriodSeconds", POD_GRACE_S)
            grace_s = default_s if grace_s is None else grace_s
        else:
            grace_s = 0
        finalizers = list(meta.get("finalizers") or [])
        extra = {"Foreground": "foregroundDeletion", "Orphan": "orphan"}.get(
            options.get("propagationPolicy") or ""
        )
        if extra and extra not in finalizers:
            finalizers.append(extra)
        if not finalizers and not grace_s:
            return self._remove(ref)
        if "deletionTimestamp" in meta and meta.get("deletionGracePeriodSeconds", 0) <= grace_s:
            return old
        meta["deletionTimestamp"] = timestamps.format(
            self._clock.now() + timedelta(seconds=grace_s)
        )
        meta["deletionGracePeriodSeconds"] = grace_s
        if finalizers:
            meta["finalizers"] = finalizers
        return self._commit(ref, old | {"metadata": meta})

    def bind(self, ref: ObjectRef, binding: Json) -> Json:
        """Bind an unassigned pod to a node. Raises Conflict."""
        old = self.get(ref)
        _check(ref, old, (binding.get("metadata") or {}).get("uid"), None)
        if old["spec"].get("nodeName"):
            node = old["spec"]["nodeName"]
            raise errors.Conflict(f"pod {ref.name} is already assigned to node {node!r}")
        if "deletionTimestamp" in old["metadata"]:
            raise errors.Conflict(f"pod {ref.name} is being deleted, cannot be assigned to a host")
        now = timestamps.format(self._clock.now())
        status = _strategic(
            old.get("status") or {},
            {"conditions": [{"type": "PodScheduled", "status": "True", "lastTransitionTime": now}]},
        )
        spec = old["spec"] | {"nodeName": binding["target"]["name"]}
        return self._commit(ref, old | {"spec": spec, "status": status})

    def put(self, ref: ObjectRef, tree: Json) -> Json:
        """Store an object unchanged, including its status, for test setup."""
        ref = replace(ref, name=tree["metadata"]["name"])
        old = self._objects.get(_identity(ref))
        previous = old["metadata"] if old else {"uid": self._ids.uid(), "generation": 1}
        meta = {key: previous[key] for key in ("uid", "generation")} | tree["metadata"]
        meta.setdefault("creationTimestamp", timestamps.format(self._clock.now()))
        return self._commit(ref, tree | {"metadata": meta})

    def compact(self) -> None:
        """Drop the history, so that watches from older revisions fail with Gone."""
        self.compacted = self.revision
        self.history.clear()

    def _commit(self, ref: ObjectRef, tree: Json) -> Json:
        ref = _identity(ref)
        old = self._objects.get(ref)
        version = {"resourceVersion": old["metadata"]["resourceVersion"]} if old else {}
        if old is not None and tree | {"metadata": tree["metadata"] | version} == old:
            return old  # nothing changed: no new revision
        self.revision += 1
        stored: Json = orjson.loads(orjson.dumps(tree))
        stored["metadata"]["resourceVersion"] = str(self.revision)
        self._objects[ref] = stored
        self._record(ref, old, stored, stored)
        return stored

    def _remove(self, ref: ObjectRef) -> Json:
        old = self._objects.pop(_identity(ref))
        self.revision += 1
        last = old | {"metadata": old["metadata"] | {"resourceVersion": str(self.revision)}}
        self._record(_identity(ref), old, None, last)
        return last

    def _record(self, ref: ObjectRef, old: Json | None, new: Json | None, last: Json) -> None:
        self.history.append(Revision(self.revision, ref, old, new, last))
        for callback in self.on_commit:
            callback()

    def _position(self, after: int) -> int:
        """Return the index of the first history entry after a revision."""
        return max(0, len(self.history) - (self.revision - after))


def _identity(ref: ObjectRef) -> ObjectRef:
    return replace(ref, version="")


def _check(ref: ObjectRef, old: Json, uid: str | None, resource_version: str | None) -> None:
    meta = old["metadata"]
    if uid and uid != meta["uid"]:
        raise errors.Conflict(
            f'Operation cannot be fulfilled on {ref.resource} "{ref.name}": '
            f"Precondition failed: UID in precondition: {uid}, UID in object meta: {meta['uid']}"
        )
    if resource_version and resource_version != meta["resourceVersion"]:
        raise errors.Conflict(
            f'Operation cannot be fulfilled on {ref.resource} "{ref.name}": the object has '
            "been modified; please apply your changes to the latest version and try again"
        )


def _is_finished(tree: Json) -> bool:
    meta = tree["metadata"]
    return (
        "deletionTimestamp" in meta
        and not meta.get("finalizers")
        and not tree.get("spec", {}).get("finalizers")  # of a namespace
        and not meta.get("deletionGracePeriodSeconds")
    )


def _field(tree: Json, path: str) -> str:
    node: Any = tree
    for part in path.split("."):
        node = node.get(part) if isinstance(node, dict) else None
    return "" if node is None else str(node)


_REPLACE: Json = {"$patch": "replace"}
"""The directive that replaces a list instead of merging it."""


def _strategic(target: Any, changes: Any) -> Any:
    """Return `target` after a strategic merge, for the lists whose merge key is known here."""
    if not isinstance(changes, dict):
        return changes
    merged = dict(target) if isinstance(target, dict) else {}
    for key, value in changes.items():
        if value is None:
            merged.pop(key, None)
        elif isinstance(value, list) and _REPLACE in value:
            merged[key] = [item for item in value if item != _REPLACE]
        elif isinstance(value, list) and key in _MERGE_KEYS:
            merged[key] = _merge_lists(merged.get(key) or [], value, _MERGE_KEYS[key])
        else:
            merged[key] = _strategic(merged.get(key), value)
    return merged


def _merge_lists(target: list[Any], changes: list[Any], merge_key: str) -> list[Any]:
    merged = {item[merge_key]: item for item in target}
    for item in changes:
        if item.get("$patch") == "delete":
            merged.pop(item[merge_key], None)
        else:
            merged[item[merge_key]] = _strategic(merged.get(item[merge_key]), item)
    return [*merged.values()]
