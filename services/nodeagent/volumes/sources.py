"""Watches the ConfigMaps and Secrets that pods reference; a change triggers a sync of those pods.

Each object has its own watch, since a node may read no others; all pods that reference it share
that watch. Immutable objects are read once. Source: kubelet,
pkg/kubelet/util/manager/watch_based_manager.go.
"""

from collections.abc import Callable, Iterable
from dataclasses import field
from functools import partial
from typing import Any

from pybernetes.api.core_v1 import ConfigMap, Secret
from pybernetes.client.informer import Informer, Informers
from pybernetes.primitives.dataclass import dataclass

Key = tuple[type[ConfigMap] | type[Secret], str, str]
"""Kind, namespace and name."""


@dataclass(slots=True)
class _Watch:
    informer: Informer[Any]
    pods: set[str] = field(default_factory=set)
    """UIDs of the pods that reference the object."""
    immutable_object: ConfigMap | Secret | None = None
    """The object, if it is immutable. The informer has then been stopped."""


class Sources:
    """The ConfigMap and Secret watches of this node's pods."""

    def __init__(self, informers: Informers) -> None:
        self.on_change: Callable[[str], None] = lambda _uid: None
        """Called with the UID of each pod that references a changed object."""
        self._informers = informers
        self._watches: dict[Key, _Watch] = {}

    def follow(self, uid: str, keys: Iterable[Key]) -> None:
        """Watch the objects that a pod references, until `forget` is called."""
        for key in keys:
            watch = self._watches.get(key)
            # A new pod reads an immutable object again, since it may have been deleted and
            # recreated.
            if watch is None or (watch.immutable_object is not None and uid not in watch.pods):
                watch = self._start_watch(key, watch.pods if watch else set())
            watch.pods.add(uid)

    def get[Source: (ConfigMap, Secret)](
        self, kind: type[Source], namespace: str, name: str
    ) -> tuple[bool, Source | None]:
        """Return whether an object's watch has synced, and the object if it exists."""
        watch = self._watches.get((kind, namespace, name))
        if watch is None or not watch.informer.synced.is_set():
            return False, None
        immutable = watch.immutable_object
        source = immutable if isinstance(immutable, kind) else watch.informer.get(namespace, name)
        return True, source

    def forget(self, uid: str) -> None:
        """Stop the watches that only this pod used."""
        for key, watch in [*self._watches.items()]:
            watch.pods.discard(uid)
            if not watch.pods:
                del self._watches[key]
                self._informers.drop(watch.informer)

    def _start_watch(self, key: Key, pods: set[str]) -> _Watch:
        kind, namespace, name = key
        selector = f"metadata.name={name}"
        informer: Informer[Any] = self._informers.of(
            kind, namespace=namespace, field_selector=selector
        )
        watch = self._watches[key] = _Watch(informer, pods)
        informer.add_handler(partial(self._on_object_event, key))
        return watch

    def _on_object_event(self, key: Key, _old: object, new: ConfigMap | Secret | None) -> None:
        watch = self._watches.get(key)
        if watch is None:
            return
        if new is not None and new.immutable and watch.immutable_object is None:
            watch.immutable_object = new
            self._informers.drop(watch.informer)
        for uid in sorted(watch.pods):
            self.on_change(uid)
