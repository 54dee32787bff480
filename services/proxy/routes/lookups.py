"""Looks up the objects that Ingresses and routes refer to, and tracks who depends on which.

A controller compiles each object inside `reading(key)`, which makes that object the *reader* of
everything looked up meanwhile. When one of those changes, its readers are marked as stale. The
controller then calls `take`, and recompiles only them.
"""

import asyncio
import base64
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from pybernetes.api.core_v1 import Namespace, Secret, Service
from pybernetes.client.informer import Informer, Informers
from pybernetes.machinery import diagnosed_messages, well_known

from ..core.routes.authentication import Unread
from ..core.routes.objects import Object
from ..core.routes.references import TlsSecret
from .certificates import parse_secret

Key = tuple[str, str, str]
"""An object's kind, namespace and name."""


class Lookups:
    """Answers the route compiler's lookups from informers, and collects the keys that are stale.

    It calls `wake` whenever the controller may have something to recompile.
    """

    def __init__(
        self, informers: Informers, tasks: asyncio.TaskGroup, wake: Callable[[], None]
    ) -> None:
        # These two informers are assigned from outside, once Gateway API is in use.
        self.namespaces: Informer[Namespace] | None = None
        self.reference_grants: Informer[Object] | None = None
        self._tasks = tasks
        self._wake = wake
        self._stale: dict[str, set[Key]] = {}  # by kind
        self._current_reader: Key | None = None
        self._reads: dict[Key, set[Key]] = {}  # what each reader has looked up
        self._readers: dict[Key, set[Key]] = {}  # the reverse: who has looked up each object
        self._unsynced: dict[Informer[Any], asyncio.Task[None]] = {}
        """The informers that have not finished their first list, each with a task that waits for
        it.
        """
        self._parsed_tls_secrets: dict[Key, TlsSecret | str] = {}
        self._informers = informers
        self._auth_secrets: dict[Key, Informer[Secret]] = {}
        """One informer for each Secret that basic auth uses.

        Only TLS Secrets are cached in bulk.
        """
        self.services = informers.of(Service)
        self._tls_secrets = informers.of(Secret, field_selector=f"type={well_known.TLS_SECRET}")
        self.follow(self.services, self.mark_dependents)
        self.follow(self._tls_secrets, self._secret_changed)

    def follow(self, informer: Informer[Any], changed: Callable[[Key], None]) -> None:
        """Call `changed` for each changed object, and wake the controller after the first list."""
        kind = informer.kind.resource.kind

        def on_change(old: Any, new: Any) -> None:
            meta = (new or old).metadata
            changed((kind, meta.namespace, meta.name))

        async def synced() -> None:
            await informer.synced.wait()
            del self._unsynced[informer]
            for key, secret_informer in self._auth_secrets.items():
                if secret_informer is informer:  # until now, `secret` raised Unread for it
                    self.mark_dependents(key)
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
        needed: tuple[Informer[Any], ...] = (self.services, self._tls_secrets, *informers)
        return all(informer.synced.is_set() for informer in needed)

    def mark(self, key: Key) -> None:
        """Mark an object for recompilation."""
        kind, _, _ = key
        self._stale.setdefault(kind, set()).add(key)
        self._wake()

    def take(self, kind: str) -> set[Key]:
        """Return the objects of a kind that have to be recompiled, and unmark them."""
        return self._stale.pop(kind, set())

    def mark_dependents(self, key: Key) -> None:
        """Mark every object that depends on `key`."""
        for reader in self._readers.get(key, ()):
            self.mark(reader)

    @contextmanager
    def reading(self, reader: Key) -> Iterator[None]:
        """Make the lookups in the block the only dependencies of `reader`."""
        old_reads = self._reads.pop(reader, set())
        for key in old_reads:
            self._readers[key].discard(reader)
            if not self._readers[key]:
                del self._readers[key]
        self._current_reader = reader
        try:
            yield
        finally:
            self._current_reader = None
            for key in old_reads:
                # Stop watching a Secret that has lost its last reader.
                if key not in self._readers and key in self._auth_secrets:
                    informer = self._auth_secrets.pop(key)
                    self._informers.drop(informer)
                    self.unfollow(informer)

    def depend_on(self, key: Key) -> None:
        """Record that the object being compiled depends on the object `key`."""
        assert self._current_reader is not None
        self._reads.setdefault(self._current_reader, set()).add(key)
        self._readers.setdefault(key, set()).add(self._current_reader)

    def service(self, namespace: str, name: str) -> Service | None:
        """Return a Service, or None if it does not exist."""
        self.depend_on(("Service", namespace, name))
        return self.services.get(namespace, name)

    def tls_secret(self, namespace: str, name: str) -> TlsSecret | str:
        """Return a TLS Secret's parsed certificate, or an error message as a string."""
        key = ("Secret", namespace, name)
        self.depend_on(key)
        secret = self._tls_secrets.get(namespace, name)
        if secret is None:
            subject = diagnosed_messages.secret_subject(namespace, name)
            return f"{subject} of type {well_known.TLS_SECRET} not found"
        if key not in self._parsed_tls_secrets:
            self._parsed_tls_secrets[key] = parse_secret(secret)
        return self._parsed_tls_secrets[key]

    def secret(self, namespace: str, name: str) -> Mapping[str, bytes] | None:
        """Return the data of a Secret of any type, or None if it does not exist.

        The first call starts an informer for this Secret. Until that has synced, this raises
        Unread, and afterwards the reader is marked for recompilation.
        """
        key = ("Secret", namespace, name)
        self.depend_on(key)
        if key not in self._auth_secrets:
            self._auth_secrets[key] = self._informers.of(
                Secret, namespace=namespace, field_selector=f"metadata.name={name}"
            )
            self.follow(self._auth_secrets[key], self.mark_dependents)
        if not self._auth_secrets[key].synced.is_set():
            raise Unread(f"Secret {namespace}/{name} has not been read")
        secret = self._auth_secrets[key].get(namespace, name)
        if secret is None:
            return None
        return {data_key: base64.b64decode(value) for data_key, value in secret.data.items()}

    def namespace_labels(self, namespace: str) -> Mapping[str, str]:
        """Return the labels of a namespace."""
        self.depend_on(("Namespace", "", namespace))
        obj = self.namespaces.get("", namespace) if self.namespaces else None
        return obj.metadata.labels if obj else {}

    def grants(self, namespace: str) -> Iterable[Object]:
        """Return the ReferenceGrants of a namespace."""
        self.depend_on(("ReferenceGrant", namespace, ""))  # "" stands for all in the namespace
        return self.reference_grants.list(namespace) if self.reference_grants else ()

    def _secret_changed(self, key: Key) -> None:
        self._parsed_tls_secrets.pop(key, None)
        self.mark_dependents(key)
