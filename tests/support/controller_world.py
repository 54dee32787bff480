"""A simulated cluster for controller tests: objects with preconditions, and injected faults.

    world = World(Loop(ReplicaSet, passes_of_replicasets), nodes=ready_nodes)
    world.create(ReplicaSet, tree)
    world.settle(Faults(crashes=[2, 0], lags=[3]))

Each pass of a loop may be cut off after any number of writes, as by a crash, and may see each kind
as it was some writes ago, as in a cache. As in the shell, a loop looks at an object again only when
the caches have seen what it wrote for it, and begins with all there is after a crash.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import field
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import patch, timestamps
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json
from pybernetes.services.controller.core import pods
from pybernetes.services.controller.core.actions import (
    Action,
    Adopt,
    Batch,
    Create,
    Delete,
    Patch,
    RecheckAt,
    RecordEvent,
)
from pybernetes.services.controller.core.ownership import adoption_patch

ROUNDS_MAX = 300
"""A world that is not quiet by then never will be."""
NAMESPACE = "default"

Where = tuple[str, str]
"""Plural and name: everything is in one namespace."""


class Conflict(Exception):
    """A precondition did not hold, or the name is taken."""


class View:
    """The world as a loop sees it."""

    now: datetime

    def objects_of(self, plural: str) -> dict[Where, Json]:
        """Return all objects, of which those of `plural` are as they are seen."""
        raise NotImplementedError

    def revision_of(self, kind: type[Any]) -> int:
        """Return how new the objects of a kind are."""
        raise NotImplementedError

    def all(self, kind: type[Any]) -> list[Any]:
        """Return every object of a kind, in the order in which they were made."""
        plural = kind.resource.plural
        return [
            msgspec.convert(tree, kind)
            for (found, _), tree in self.objects_of(plural).items()
            if found == plural
        ]

    def get(self, kind: type[Any], name: str) -> Any:
        """Return one object; None if there is none."""
        plural = kind.resource.plural
        tree = self.objects_of(plural).get((plural, name))
        return None if tree is None else msgspec.convert(tree, kind)

    def one(self, kind: type[Any], name: str) -> Any:
        """Return one object, which is there."""
        found = self.get(kind, name)
        assert found is not None, f"{kind.resource.plural} {name!r} is gone"
        return found


class Caches(View):
    """The world as it was, for each kind at another moment."""

    def __init__(self, world: "World", seen: dict[str, int], lags: Iterator[int]) -> None:
        self.now = world.now
        self.is_late = False
        self._world = world
        self._seen = seen
        self._lags = lags
        self._at: dict[str, int] = {}

    def objects_of(self, plural: str) -> dict[Where, Json]:
        """Return the objects as the cache of this kind has them."""
        latest = self._world.revision
        if plural not in self._at:
            late = latest - next(self._lags, 0)
            reached = self._world.reached
            known = max(reached.get(plural, 0), self._seen.get(plural, 0), self._world.listed)
            self._at[plural] = reached[plural] = max(late, known)
            self.is_late |= self._at[plural] < latest
        return self._world.past[self._at[plural]]

    def revision_of(self, kind: type[Any]) -> int:
        """Return the revision that the cache of a kind has reached."""
        self.objects_of(kind.resource.plural)
        return self._at[kind.resource.plural]


@dataclass(frozen=True, slots=True)
class Loop:
    """A control loop: what it does about one object of its kind."""

    kind: type[Any]
    reconcile: Callable[[View, Any], Iterator[Action]]


class Faults:
    """What goes wrong, pass by pass; nothing when the lists end."""

    def __init__(self, crashes: Iterable[int] = (), lags: Iterable[int] = ()) -> None:
        """`crashes`: writes until a pass is cut off; `lags`: how many writes late a cache is."""
        self.crashes = iter(crashes)
        self.lags = iter(lags)


def ready_nodes(world: "World") -> int:
    """Run every pod, and end those that are deleted; an image named `broken` never gets ready."""
    changed = 0
    for pod in world.all(Pod):
        if pod.metadata.deletion_timestamp is not None:
            changed += world.end(pod)
        elif not pods.is_ready(pod) and pod.spec.containers[0].image != "broken":
            world.tell(pod, phase="Running", ready=True)
            changed += 1
    return changed


@dataclass
class World(View):
    """The truth, and the loops that act on it."""

    loops: tuple[Loop, ...]
    nodes: Callable[["World"], int] = ready_nodes
    """Plays the nodes for a moment; returns how much it changed."""
    objects: dict[Where, Json] = field(default_factory=dict)
    now: datetime = datetime(2026, 1, 1, tzinfo=UTC)
    revision: int = 0
    made: int = 0
    past: list[dict[Where, Json]] = field(default_factory=lambda: [{}])
    """The objects at each revision."""
    listed: int = 0
    """The revision at which the loops last began anew."""
    reached: dict[str, int] = field(default_factory=dict)
    """How far the cache of each kind has come: it may stand still, and never goes back."""
    _seen: dict[tuple[int, str], dict[str, int]] = field(default_factory=dict)
    """For each object of each loop: the revision that the cache of each kind must have reached."""

    def objects_of(self, plural: str) -> dict[Where, Json]:
        """Return the objects as they are."""
        return self.objects

    def revision_of(self, kind: type[Any]) -> int:
        """Return the revision of the last write."""
        return self.revision

    def create(self, kind: type[Any], tree: Json) -> None:
        """Store a new object. Raises Conflict if there is one of its name."""
        self.made += 1
        meta = {"namespace": NAMESPACE, **tree["metadata"]}
        name = meta.get("name") or f"{meta['generateName']}{self.made:05}"
        if (kind.resource.plural, name) in self.objects:
            raise Conflict(name)
        stamp = timestamps.format(self.now + timedelta(seconds=self.made))
        meta |= {"name": name, "uid": f"u{self.made}", "generation": 1, "creationTimestamp": stamp}
        self._put((kind.resource.plural, name), {**tree, "metadata": meta})

    def edit(self, kind: type[Any], name: str, change: Json, *, status: bool = False) -> None:
        """Merge a change into an object; one that was only waiting for its finalizers goes."""
        where = (kind.resource.plural, name)
        tree = self.objects[where]
        new = patch.merge(tree, change)
        if not status and new.get("spec") != tree.get("spec"):
            new["metadata"] = {**new["metadata"], "generation": tree["metadata"]["generation"] + 1}
        if new != tree:
            is_going = "deletionTimestamp" in new["metadata"] and kind is not Pod
            is_over = is_going and not new["metadata"].get("finalizers")
            self._put(where, None if is_over else new)

    def delete(self, kind: type[Any], name: str) -> None:
        """Delete an object; a pod that runs ends first, finalizers are waited for."""
        where = (kind.resource.plural, name)
        tree = self.objects[where]
        meta = tree["metadata"]
        is_running = kind is Pod and (tree.get("status") or {}).get("phase") == "Running"
        if not is_running and not meta.get("finalizers"):
            self._put(where, None)
        elif "deletionTimestamp" not in meta:
            stamp = timestamps.format(self.now)
            self._put(where, {**tree, "metadata": {**meta, "deletionTimestamp": stamp}})

    def end(self, pod: Pod) -> int:
        """Let a pod that is deleted be gone, unless finalizers hold it; whether it went."""
        if pod.metadata.finalizers:
            if pods.is_terminal(pod):
                return 0
            self.tell(pod, phase="Failed", ready=False)
        else:
            self._put((Pod.resource.plural, pod.metadata.name), None)
        return 1

    def tell(self, pod: Pod, *, phase: str, ready: bool, **more: Any) -> None:
        """Write a pod's status, as its node does."""
        condition = {"type": "Ready", "status": str(ready)}
        condition["lastTransitionTime"] = timestamps.format(self.now)
        status = {"phase": phase, "conditions": [condition], **more}
        self.edit(Pod, pod.metadata.name, {"status": status}, status=True)

    def perform(self, action: Action) -> bool:
        """Carry out one action; whether it was a write. Raises Conflict."""
        match action:
            case Create(kind, tree):
                self.create(kind, tree)
            case Adopt():
                return self.perform(adoption_patch(action))
            case Delete(obj) | Patch(obj):
                meta = obj.metadata
                live = self.objects.get((obj.resource.plural, meta.name))
                if live is None or live["metadata"]["uid"] != meta.uid:
                    raise Conflict(meta.name)
                version = live["metadata"]["resourceVersion"]
                if action.is_versioned and version != meta.resource_version:
                    raise Conflict(meta.name)
                if isinstance(action, Delete):
                    self.delete(type(obj), meta.name)
                else:
                    is_status = action.subresource == "status"
                    self.edit(type(obj), meta.name, action.tree, status=is_status)
            case RecordEvent() | RecheckAt():
                return False
            case _:
                raise AssertionError(action)
        return True

    def round(self, faults: Faults | None = None) -> int:
        """Let every loop look at each of its objects once; return how much it found to do."""
        faults = faults or Faults()
        found = 0
        for number, loop in enumerate(self.loops):
            for name in [obj.metadata.name for obj in self.all(loop.kind)]:
                found += self._pass(loop, (number, name), faults)
        return found

    def settle(self, faults: Faults | None = None) -> None:
        """Go on, a second at a time, until there is nothing left to do."""
        for _ in range(ROUNDS_MAX):
            self.now += timedelta(seconds=1)
            if self.round(faults) + self.nodes(self) == 0:
                return
        raise AssertionError("never quiet")

    def _pass(self, loop: Loop, key: tuple[int, str], faults: Faults) -> int:
        seen = self._seen.setdefault(key, {})
        caches = Caches(self, seen, faults.lags)
        obj = caches.get(loop.kind, key[1])
        if obj is None:
            return int(caches.is_late)
        found = 0
        writes_left = next(faults.crashes, None)
        try:
            for action in _flat(loop.reconcile(caches, obj)):
                if writes_left == 0:
                    self.listed = self.revision
                    return 1
                before = self.revision
                found += self.perform(action)
                if self.revision > before:
                    seen[_kind(action).resource.plural] = self.revision
                    writes_left = None if writes_left is None else writes_left - 1
        except Conflict:
            return 1
        return found + caches.is_late  # who is late looks again

    def _put(self, where: Where, tree: Json | None) -> None:
        """Write, or remove, one object."""
        self.revision += 1
        self.objects = dict(self.objects)
        if tree is None:
            del self.objects[where]
        else:
            meta = {**tree["metadata"], "resourceVersion": str(self.revision)}
            self.objects[where] = {**tree, "metadata": meta}
        self.past.append(self.objects)


def _flat(actions: Iterator[Action]) -> Iterator[Action]:
    for action in actions:
        if isinstance(action, Batch):
            yield from action.actions
        else:
            yield action


def _kind(action: Action) -> type[Any]:
    """Return what a write was of."""
    match action:
        case Create():
            return action.kind
        case Delete() | Patch() | Adopt():
            return type(action.obj)
        case _:
            raise AssertionError(action)
