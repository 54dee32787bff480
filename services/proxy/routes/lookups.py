"""The core's view of the cluster. Tracks dependencies, so a change recompiles only its readers."""

import asyncio
import base64
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from pybernetes.api.core_v1 import Namespace, Secret, Service
from pybernetes.client.informer import Informer, Informers
from pybernetes.machinery import well_known

from ..core.routes.authentication import Unread
from ..core.routes.objects import Object
from ..core.routes.references import TlsSecret
from .certificates import parse_secret

Key = tuple[str, str, str]
"""An object's kind, namespace and name."""


class Lookups:
    """Implements `references.Cluster` on informers, and collects the keys that are stale."""

    def __init__(
        self, informers: Informers, tasks: asyncio.TaskGroup, wake: Callable[[], None]
    ) -> None:
        self.namespaces: Informer[Namespace] | None = None
        self.reference_grants: Informer[Object] | None = None
        """This informer and the next are set once Gateway API is in use."""
        self._tasks = tasks
        self._wake = wake
        self._stale: dict[str, set[Key]] = {}
        self._reader: Key | None = None
        self._reads: dict[Key, set[Key]] = {}
        self._readers: dict[Key, set[Key]] = {}
        self._unsynced: dict[Informer[Any], asyncio.Task[None]] = {}
        self._parsed: dict[Key, TlsSecret | str] = {}
        self._informers = informers
        self._watched: dict[Key, Informer[Secret]] = {}
        """An informer for each Secret of basic auth; the proxy caches no others but TLS Secrets."""
        self.services = informers.of(Service)
        self._secrets = informers.of(Secret, field_selector=f"type={well_known.TLS_SECRET}")
        self.follow(self.services, self.changed)
        self.follow(self._secrets, self._secret_changed)

    def follow(self, informer: Informer[Any], changed: Callable[[Key], None]) -> None:
        """Call `changed` for each changed object, and wake the controller when the cache has
        synced.
        """
        kind = informer.kind.resource.kind

        def on_change(old: Any, new: Any) -> None:
            meta = (new or old).metadata
            changed((kind, meta.namespace, meta.name))

        async def synced() -> None:
            await informer.synced.wait()
            del self._unsynced[informer]
            for key in [x for x, each in self._watched.items() if each is informer]:
                self.changed(key)
            self._wake()

        informer.add_handler(on_change)
        self._unsynced[informer] = self._tasks.create_task(synced(), name=f"synced-{kind}")

    def unfollow(self, informer: Informer[Any]) -> None:
        """Stop waiting for an informer that was dropped."""
        if task := self._unsynced.pop(informer, None):
            task.cancel()
        self._wake()

    @property
    def is_loading(self) -> bool:
        """Whether any informer has yet to sync."""
        return bool(self._unsynced)

    def is_synced(self, *informers: Informer[Any]) -> bool:
        """Return whether these informers, and those of Services and Secrets, have synced."""
        needed: tuple[Informer[Any], ...] = (self.services, self._secrets, *informers)
        return all(each.synced.is_set() for each in needed)

    def mark(self, key: Key) -> None:
        """Mark an object for recompilation."""
        self._stale.setdefault(key[0], set()).add(key)
        self._wake()

    def take(self, kind: str) -> set[Key]:
        """Return the objects of a kind that have to be recompiled, and unmark them."""
        return self._stale.pop(kind, set())

    def changed(self, key: Key) -> None:
        """Mark every object that depends on `key`."""
        for reader in self._readers.get(key, ()):
            self.mark(reader)

    @contextmanager
    def reading(self, reader: Key) -> Iterator[None]:
        """Make the lookups in the block the only dependencies of `reader`."""
        before = self._reads.pop(reader, set())
        for key in before:
            self._readers[key].discard(reader)
            if not self._readers[key]:
                del self._readers[key]
        self._reader = reader
        try:
            yield
        finally:
            self._reader = None
            for key in before:
                if (
                    key not in self._readers
                    and (informer := self._watched.pop(key, None)) is not None
                ):
                    self._informers.drop(informer)
                    self.unfollow(informer)

    def depend_on(self, key: Key) -> None:
        """Record a lookup."""
        assert self._reader is not None
        self._reads.setdefault(self._reader, set()).add(key)
        self._readers.setdefault(key, set()).add(self._reader)

    def service(self, namespace: str, name: str) -> Service | None:
        """Return a Service."""
        self.depend_on(("Service", namespace, name))
        return self.services.get(namespace, name)

    def tls_secret(self, namespace: str, name: str) -> TlsSecret | str:
        """Return a Secret's certificate, which is parsed once for each version, or the error."""
        self.depend_on(key := ("Secret", namespace, name))
        secret = self._secrets.get(namespace, name)
        if secret is None:
            return f"Secret {namespace}/{name} of type {well_known.TLS_SECRET} not found"
        if key not in self._parsed:
            self._parsed[key] = parse_secret(secret)
        return self._parsed[key]

    def secret(self, namespace: str, name: str) -> Mapping[str, bytes] | None:
        """Return the data of a Secret of any type. Raises Unread until its watch has started."""
        self.depend_on(key := ("Secret", namespace, name))
        if key not in self._watched:
            self._watched[key] = self._informers.of(
                Secret, namespace=namespace, field_selector=f"metadata.name={name}"
            )
            self.follow(self._watched[key], self.changed)
        if not self._watched[key].synced.is_set():
            raise Unread(f"Secret {namespace}/{name} has not been read")
        secret = self._watched[key].get(namespace, name)
        return None if secret is None else {x: base64.b64decode(y) for x, y in secret.data.items()}

    def namespace_labels(self, namespace: str) -> Mapping[str, str]:
        """Return the labels of a namespace."""
        self.depend_on(("Namespace", "", namespace))
        obj = self.namespaces.get("", namespace) if self.namespaces else None
        return obj.metadata.labels if obj else {}

    def grants(self, namespace: str) -> Iterable[Object]:
        """Return the ReferenceGrants of a namespace."""
        self.depend_on(("ReferenceGrant", namespace, ""))
        return self.reference_grants.list(namespace) if self.reference_grants else ()

    def _secret_changed(self, key: Key) -> None:
        self._parsed.pop(key, None)
        self.changed(key)
