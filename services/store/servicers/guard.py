"""Authenticates the callers of the store's gRPC services, once etcd authentication is enabled.

While it is disabled, one servicer handles all calls. While it is enabled, each call gets a new
servicer, built on that caller's `AuthorizedStore`. So the servicers
need not know about authentication.
"""

import inspect
from collections.abc import AsyncIterator, Callable
from typing import Any

from ..core.errors import StoreError
from ..keyspace.authorized_store import AuthInfo, AuthorizedStore, Tokens
from ..keyspace.store import Store
from .errors import Context, abort


class Guarded:
    """Wraps a servicer so that each call runs with its caller's permissions."""

    def __init__(
        self,
        make: Callable[[Store], Any],
        store: Store,
        tokens: Tokens,
        *,
        admin: frozenset[str] = frozenset(),
        unauthenticated: frozenset[str] = frozenset(),
    ) -> None:
        """`make` builds a servicer on a view of the store that has only the caller's permissions.

        `admin` names the methods that require root, `unauthenticated` those that need no
        credentials.
        """
        self._make = make
        self._servicer = make(store)
        self._store = store
        self._tokens = tokens
        self._admin = admin
        self._unauthenticated = unauthenticated

    def __getattr__(self, name: str) -> Any:
        """Return a servicer method wrapped with authentication."""
        method = getattr(self._servicer, name)
        if name in self._unauthenticated:
            return method
        state_machine = self._store.machine
        is_stream = inspect.isasyncgenfunction(inspect.unwrap(method))
        guarded = self._guard_stream(name) if is_stream else self._guard_unary(name)

        def call(request: Any, context: Context) -> Any:
            if state_machine.state.auth.is_enabled:
                return guarded(request, context)
            return method(request, context)

        return call

    def _guard_unary(self, name: str) -> Callable[[Any, Context], Any]:
        async def guarded(request: Any, context: Context) -> Any:
            try:
                auth_info = await self._authenticate(name, context)
            except StoreError as error:
                await abort(context, error)
                raise  # not reached: abort raises
            return await self._method_for_caller(name, auth_info)(request, context)

        return guarded

    def _guard_stream(self, name: str) -> Callable[[Any, Context], AsyncIterator[Any]]:
        async def guarded(request: Any, context: Context) -> AsyncIterator[Any]:
            try:
                auth_info = await self._authenticate(name, context)
            except StoreError as error:
                await abort(context, error)
                return
            async for response in self._method_for_caller(name, auth_info)(request, context):
                yield response

        return guarded

    async def _authenticate(self, name: str, context: Context) -> AuthInfo:
        """Identify the caller of the method `name`. Raises StoreError if the call is refused."""
        auth_info = await self._tokens.identify(context)
        if name in self._admin:
            self._tokens.auth.check_admin(auth_info.user)
        return auth_info

    def _method_for_caller(self, name: str, auth_info: AuthInfo) -> Any:
        return getattr(self._make(AuthorizedStore(self._store, auth_info)), name)
