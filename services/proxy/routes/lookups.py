"""Looks up the objects that Ingresses and routes refer to, and tracks who depends on which.

A controller compiles each object inside `reading(key)`, which makes that object depend on
everything looked up meanwhile. When one of those changes, its dependents are marked as stale. The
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
        self._compiling: Key | None = None
        self._dependencies: dict[Key, set[Key]] = {}  # what each object has looked up
        self._dependents: dict[Key, set[Key]] = {}  # the reverse: who has looked up each object
        self._sync_waiters: dict[Informer[Any], asyncio.Task[None]] = {}
        """A task for each informer that has not finished its first list."""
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

    def follow(self, informer: Informer[Any], on_change: Callable[[Key], None]) -> None:
        """Call `on_change` for each changed object; wake the controller after the first list."""
        kind = informer.kind.resource.kind

        def handle_event(old: Any, new: Any) -> None:
            meta = (new or old).metadata
            on_change((kind, meta.namespace, meta.name))

        async def wait_for_sync() -> None:
            await informer.synced.wait()
            del self._sync_waiters[informer]
            for key, secret_informer in self._auth_secrets.items():
                if secret_informer is informer:  # until now, `secret` raised Unread for it
                    self.mark_dependents(key)
            self._wake()

        informer.add_handler(handle_event)
        self._sync_waiters[informer] = self._tasks.create_task(
            wait_for_sync(), name=f"synced-{kind}"
        )

    def unfollow(self, informer: Informer[Any]) -> None:
        """Stop waiting for an informer that was dropped."""
        if task := self._sync_waiters.pop(informer, None):
            task.cancel()
        self._wake()

    @property
    def is_loading(self) -> bool:
        """Whether any informer has yet to sync."""
        return bool(self._sync_waiters)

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
        for dependent in self._dependents.get(key, ()):
            self.mark(dependent)

    @contextmanager
    def reading(self, dependent: Key) -> Iterator[None]:
        """Make the lookups in the block the only dependencies of `dependent`."""
        old_dependencies = self._dependencies.pop(dependent, set())
        for key in old_dependencies:
            self._dependents[key].discard(dependent)
            if not self._dependents[key]:
                del self._dependents[key]
        self._compiling = dependent
        try:
            yield
        finally:
            self._compiling = None
            for key in old_dependencies:
                # Stop watching a Secret that has lost its last dependent.
                if key not in self._dependents and key in self._auth_secrets:
                    informer = self._auth_secrets.pop(key)
                    self._informers.drop(informer)
                    self.unfollow(informer)

    def depend_on(self, key: Key) -> None:
        """Record that the object being compiled depends on the object `key`."""
        assert self._compiling is not None
        self._dependencies.setdefault(self._compiling, set()).add(key)
        self._dependents.setdefault(key, set()).add(self._compiling)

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
        Unread, and afterwards the dependent is marked for recompilation.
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
