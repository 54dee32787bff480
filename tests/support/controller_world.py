"""A simulated cluster for controller tests: objects with preconditions, and injected faults.

Create a `World` with some `Loop`s, add objects, then call `world.settle(Faults(crashes=[2, 0],
lags=[3]))`.

Each reconcile may crash after any number of writes, and its cache of each kind may lag by some
writes. As in the real controller runtime, an object is reconciled again only once the caches
reflect the writes made for it, and a crashed controller restarts from a fresh list.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import field
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from pybernetes.api.apps_v1 import ReplicaSet
from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import patch, timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import scheme
from pybernetes.schema.merge import strategic_merge
from pybernetes.services.controller.core import pods
from pybernetes.services.controller.core.actions import (
    Action,
    Adopt,
    Batch,
    Create,
    Delete,
    Object,
    Patch,
    RecheckAt,
    RecordEvent,
)
from pybernetes.services.controller.core.ownership import adoption_patch, controller_of
from pybernetes.services.controller.core.workloads import replicaset

ROUNDS_MAX = 300
"""The maximum number of reconcile rounds before the simulation counts as not converging."""
NAMESPACE = "default"

ObjectKey = tuple[str, str]
"""The resource plural and the object name; all objects share one namespace."""


class Conflict(Exception):
    """A precondition failed, or the name already exists."""


class View:
    """Read access to the cluster state, as a controller has it."""

    now: datetime

    def objects_of(self, plural: str) -> dict[ObjectKey, Json]:
        """Return a snapshot of all objects, which is valid for the kind `plural`."""
        raise NotImplementedError

    def revision_of(self, kind: type[Any]) -> int:
        """Return the revision of this view of a kind."""
        raise NotImplementedError

    def all(self, kind: type[Any]) -> list[Any]:
        """Return every object of a kind, in creation order."""
        plural = kind.resource.plural
        return [
            msgspec.convert(tree, kind)
            for (stored_namespace, _), tree in self.objects_of(plural).items()
            if stored_namespace == plural
        ]

    def get(self, kind: type[Any], name: str) -> Any:
        """Return an object, or None if it does not exist."""
        plural = kind.resource.plural
        tree = self.objects_of(plural).get((plural, name))
        return None if tree is None else msgspec.convert(tree, kind)

    def one(self, kind: type[Any], name: str) -> Any:
        """Return an object that must exist."""
        obj = self.get(kind, name)
        assert obj is not None, f"{kind.resource.plural} {name!r} is gone"
        return obj


class Caches(View):
    """A stale view, in which each kind may be at a different revision."""

    def __init__(self, world: World, min_revisions: dict[str, int], lags: Iterator[int]) -> None:
        self.now = world.now
        self.is_stale = False
        self._world = world
        self._min_revisions = min_revisions
        self._lags = lags
        self._at: dict[str, int] = {}

    def objects_of(self, plural: str) -> dict[ObjectKey, Json]:
        """Return the snapshot that the cache of this kind has reached."""
        latest = self._world.revision
        if plural not in self._at:
            lagging = latest - next(self._lags, 0)
            reached = self._world.cache_revisions
            minimum = max(
                reached.get(plural, 0), self._min_revisions.get(plural, 0), self._world.relisted_at
            )
            self._at[plural] = reached[plural] = max(lagging, minimum)
            self.is_stale |= self._at[plural] < latest
        return self._world.snapshots[self._at[plural]]

    def revision_of(self, kind: type[Any]) -> int:
        """Return the revision that the cache of a kind has reached."""
        self.objects_of(kind.resource.plural)
        return self._at[kind.resource.plural]


@dataclass(frozen=True, slots=True)
class Loop:
    """A controller: a kind and the function that reconciles one object of it."""

    kind: type[Any]
    reconcile: Callable[[View, Any], Iterator[Action]]


class Faults:
    """The faults to inject into successive reconciles; none once the lists are exhausted."""

    def __init__(self, crashes: Iterable[int] = (), lags: Iterable[int] = ()) -> None:
        """`crashes`: writes before each reconcile crashes; `lags`: writes that a cache is
        behind.
        """
        self.crashes = iter(crashes)
        self.lags = iter(lags)


def reconcile_replicaset(view: View, rs: ReplicaSet) -> Iterator[Action]:
    candidates = tuple(
        pod
        for pod in view.all(Pod)
        if (ref := controller_of(pod.metadata)) is None or ref.uid == rs.metadata.uid
    )
    return replicaset.reconcile(replicaset.Observed(rs, candidates, (), view.now))


def ready_nodes(world: World) -> int:
    """Make pods ready and finish terminating ones; the image `broken` never becomes ready."""
    changed = 0
    for pod in world.all(Pod):
        if pod.metadata.deletion_timestamp is not None:
            changed += world.finish_termination(pod)
        elif not pods.is_ready(pod) and pod.spec.containers[0].image != "broken":
            world.set_pod_status(pod, phase="Running", ready=True)
            changed += 1
    return changed


@dataclass
class World(View):
    """The authoritative cluster state and the controllers that act on it."""

    loops: tuple[Loop, ...]
    nodes: Callable[[World], int] = ready_nodes
    """Simulates one step of the nodes; returns the number of changes."""
    objects: dict[ObjectKey, Json] = field(default_factory=dict)
    now: datetime = datetime(2026, 1, 1, tzinfo=UTC)
    revision: int = 0
    created_count: int = 0
    snapshots: list[dict[ObjectKey, Json]] = field(default_factory=lambda: [{}])
    """The objects at each revision."""
    relisted_at: int = 0
    """The revision at which the controllers last restarted and relisted."""
    cache_revisions: dict[str, int] = field(default_factory=dict)
    """The revision of each kind's cache, which may stall but never goes back."""
    _min_revisions: dict[tuple[int, str], dict[str, int]] = field(default_factory=dict)
    """Per controller and object: the minimum revision of each kind's cache."""

    def objects_of(self, plural: str) -> dict[ObjectKey, Json]:
        """Return the current objects."""
        return self.objects

    def revision_of(self, kind: type[Any]) -> int:
        """Return the revision of the last write."""
        return self.revision

    def create(self, kind: type[Any], tree: Json) -> None:
        """Store a new object. Raises Conflict if the name exists."""
        self.created_count += 1
        meta = {"namespace": NAMESPACE, **tree["metadata"]}
        name = meta.get("name") or f"{meta['generateName']}{self.created_count:05}"
        if (kind.resource.plural, name) in self.objects:
            raise Conflict(name)
        stamp = timestamps.format(self.now + timedelta(seconds=self.created_count))
        meta |= {
            "name": name,
            "uid": f"u{self.created_count}",
            "generation": 1,
            "creationTimestamp": stamp,
        }
        self._put((kind.resource.plural, name), {**tree, "metadata": meta})

    def edit(self, kind: type[Any], name: str, change: Json, *, status: bool = False) -> None:
        """Apply a merge patch; a terminating object is removed with its last finalizer."""
        key = (kind.resource.plural, name)
        tree = self.objects[key]
        new = patch.merge(tree, change)
        if not status and new.get("spec") != tree.get("spec"):
            new["metadata"] = {**new["metadata"], "generation": tree["metadata"]["generation"] + 1}
        if new != tree:
            is_terminating = "deletionTimestamp" in new["metadata"] and kind is not Pod
            is_finalized = is_terminating and not new["metadata"].get("finalizers")
            self._put(key, None if is_finalized else new)

    def delete(self, kind: type[Any], name: str) -> None:
        """Delete an object; running pods and objects with finalizers only become terminating."""
        key = (kind.resource.plural, name)
        tree = self.objects[key]
        meta = tree["metadata"]
        is_running = kind is Pod and (tree.get("status") or {}).get("phase") == "Running"
        if not is_running and not meta.get("finalizers"):
            self._put(key, None)
        elif "deletionTimestamp" not in meta:
            stamp = timestamps.format(self.now)
            self._put(key, {**tree, "metadata": {**meta, "deletionTimestamp": stamp}})

    def finish_termination(self, pod: Pod) -> int:
        """Remove a terminating pod, or fail it if it has finalizers; return the number of
        changes.
        """
        if pod.metadata.finalizers:
            if pods.is_terminal(pod):
                return 0
            self.set_pod_status(pod, phase="Failed", ready=False)
        else:
            self._put((Pod.resource.plural, pod.metadata.name), None)
        return 1

    def set_pod_status(self, pod: Pod, *, phase: str, ready: bool, **more: Any) -> None:
        """Write a pod's status, as its node does."""
        condition = {"type": "Ready", "status": str(ready)}
        condition["lastTransitionTime"] = timestamps.format(self.now)
        status = {"phase": phase, "conditions": [condition], **more}
        self.edit(Pod, pod.metadata.name, {"status": status}, status=True)

    def perform(self, action: Action) -> bool:
        """Perform one action and return whether it was a write. Raises Conflict."""
        match action:
            case Create(kind, tree):
                self.create(kind, tree)
            case Adopt():
                self.perform(adoption_patch(action))
            case Delete(obj) | Patch(obj):
                meta = obj.metadata
                version = self._stored(obj)["metadata"]["resourceVersion"]
                if action.is_versioned and version != meta.resource_version:
                    raise Conflict(meta.name)
                if isinstance(action, Delete):
                    self.delete(type(obj), meta.name)
                elif action.is_strategic:
                    self._merge_metadata(action)
                else:
                    is_status = action.subresource == "status"
                    self.edit(type(obj), meta.name, action.tree, status=is_status)
            case RecordEvent() | RecheckAt():
                return False
            case _:
                raise AssertionError(action)
        return True

    def round(self, faults: Faults | None = None) -> int:
        """Reconcile every object of every controller once; return the amount of work found."""
        faults = faults or Faults()
        action_count = 0
        for number, loop in enumerate(self.loops):
            for name in [obj.metadata.name for obj in self.all(loop.kind)]:
                action_count += self._reconcile(loop, (number, name), faults)
        return action_count

    def settle(self, faults: Faults | None = None) -> None:
        """Run rounds, one simulated second apart, until no work is left."""
        for _ in range(ROUNDS_MAX):
            self.now += timedelta(seconds=1)
            if self.round(faults) + self.nodes(self) == 0:
                return
        raise AssertionError("never quiet")

    def _stored(self, obj: Object) -> Json:
        """Return the current state of a cached object. Raises Conflict if its uid is gone."""
        live = self.objects.get((obj.resource.plural, obj.metadata.name))
        if live is None or live["metadata"]["uid"] != obj.metadata.uid:
            raise Conflict(obj.metadata.name)
        return live

    def _merge_metadata(self, action: Patch) -> None:
        """Raises Conflict for a second controller, or for a finalizer that comes too late."""
        assert action.tree.keys() == {"metadata"}
        current = self._stored(action.obj)["metadata"]
        schema = scheme.load().types["meta.v1.ObjectMeta"]
        merged = strategic_merge(schema, current, action.tree["metadata"])
        controllers = [ref for ref in merged["ownerReferences"] if ref.get("controller")]
        adds_finalizer = set(merged.get("finalizers", ())) > set(current.get("finalizers", ()))
        if len(controllers) > 1 or (adds_finalizer and "deletionTimestamp" in current):
            raise Conflict(current["name"])
        self.edit(type(action.obj), current["name"], {"metadata": merged})

    def _reconcile(self, loop: Loop, key: tuple[int, str], faults: Faults) -> int:
        min_revisions = self._min_revisions.setdefault(key, {})
        caches = Caches(self, min_revisions, faults.lags)
        obj = caches.get(loop.kind, key[1])
        if obj is None:
            return int(caches.is_stale)
        action_count = 0
        writes_left = next(faults.crashes, None)
        try:
            for action in _flatten(loop.reconcile(caches, obj)):
                if writes_left == 0:
                    self.relisted_at = self.revision
                    return 1
                before = self.revision
                action_count += self.perform(action)
                if self.revision > before:
                    min_revisions[_kind(action).resource.plural] = self.revision
                    writes_left = None if writes_left is None else writes_left - 1
        except Conflict:
            return 1
        return action_count + caches.is_stale  # a stale cache causes another reconcile

    def _put(self, key: ObjectKey, tree: Json | None) -> None:
        """Write, or remove, one object."""
        self.revision += 1
        self.objects = dict(self.objects)
        if tree is None:
            del self.objects[key]
        else:
            meta = {**tree["metadata"], "resourceVersion": str(self.revision)}
            self.objects[key] = {**tree, "metadata": meta}
        self.snapshots.append(self.objects)


def _flatten(actions: Iterator[Action]) -> Iterator[Action]:
    for action in actions:
        if isinstance(action, Batch):
            yield from action.actions
        else:
            yield action


def _kind(action: Action) -> type[Any]:
    """Return the kind that an action writes."""
    match action:
        case Create():
            return action.kind
        case Delete() | Patch() | Adopt():
            return type(action.obj)
        case _:
            raise AssertionError(action)
