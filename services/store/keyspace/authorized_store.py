"""The store with one caller's permissions enforced, once etcd authentication is enabled."""

import asyncio
import random
import string
from collections.abc import Mapping
from typing import Any

import grpc

from pybernetes.component.rpc.server import peer_identity
from pybernetes.primitives.dataclass import dataclass

from ..core.auth import ANONYMOUS_REVISION, Auth
from ..core.authorise import Caller
from ..core.command import As, Command, Plain, Range, Txn
from ..core.errors import AuthOldRevision, InvalidAuthToken, StoreError
from ..core.lease import Lease
from ..core.state import RangeResult, Result
from .store import Store

TOKEN_FIELDS = ("token", "authorization")
"""Metadata that carries a token, as etcd's clients and its gateway send it."""

TOKEN_LETTERS = 16
SWEEP_S = 10.0
"""Interval between sweeps of expired tokens."""


@dataclass(frozen=True, slots=True)
class AuthInfo:
    """The identity of a caller; the user is empty for an anonymous caller."""

    user: str = ""


class Tokens:
    """Authenticates callers by token or client certificate.

    Each member tracks token expiry on its own.
    """

    def __init__(self, store: Store, rng: random.Random, ttl_s: float) -> None:
        self._store = store
        self._rng = rng
        self._ttl_s = ttl_s
        self._deadlines: dict[str, float] = {}

    @property
    def auth(self) -> Auth:
        """The current users and roles; the object is replaced when a snapshot is installed."""
        return self._store.machine.state.auth

    def new(self) -> str:
        """Return a new random token."""
        letters = (self._rng.choice(string.ascii_letters) for _ in range(TOKEN_LETTERS))
        return f"{''.join(letters)}.{self.auth.revision}"

    async def identify(self, context: grpc.aio.ServicerContext[Any, Any]) -> AuthInfo:
        """Return the caller's identity; raise InvalidAuthToken for an unknown token."""
        metadata: Mapping[str, Any] = dict(context.invocation_metadata() or ())
        token = next((metadata[field] for field in TOKEN_FIELDS if field in metadata), None)
        if token is None:
            identity = peer_identity(context)
            return AuthInfo(identity.user if identity else "")
        if token not in self.auth.tokens:
            await self._store.node.read_barrier()  # another member may have issued the token
        user = self.auth.tokens.get(token)
        if user is None:
            raise InvalidAuthToken
        self._deadlines[token] = self._now_s() + self._ttl_s
        return AuthInfo(user)

    async def run(self) -> None:
        """Periodically delete tokens that have been unused for their TTL."""
        while True:
            await asyncio.sleep(SWEEP_S)
            self.sweep()

    def sweep(self) -> None:
        """Delete expired tokens."""
        tokens = self.auth.tokens
        now_s = self._now_s()
        # A token that this member has not seen before starts with a full TTL.
        deadlines = {token: self._deadlines.get(token, now_s + self._ttl_s) for token in tokens}
        self._deadlines = {
            token: deadline_s for token, deadline_s in deadlines.items() if deadline_s > now_s
        }
        for token in tokens.keys() - self._deadlines.keys():
            del tokens[token]

    def _now_s(self) -> float:
        return self._store.node.now_ms() / 1_000


class AuthorizedStore(Store):
    """A view of the store that enforces one caller's permissions."""

    def __init__(self, store: Store, auth_info: AuthInfo) -> None:
        self.__dict__.update(store.__dict__)  # inherited methods use the same node and state
        self._store = store
        self._auth_info = auth_info

    async def write(self, command: Command, *, leader_only: bool = False) -> tuple[Result, int]:
        """Replicate a command as the caller; return its result and the store's revision.

        `As` wraps it with the user, whose permissions each member checks when it applies the
        command. If the users or roles have changed by then, the write is retried.
        """
        assert not isinstance(command, As)
        while True:
            auth_revision = self._auth_revision()
            try:
                return await self._store.write(
                    As(self._auth_info.user, auth_revision, command), leader_only=leader_only
                )
            except AuthOldRevision:
                await self.node.read_barrier()  # catch up with the auth change

    async def range(self, request: Range, *, is_serializable: bool) -> tuple[RangeResult, int]:
        """Read a range after checking the caller's read permission."""
        if not is_serializable:
            await self.node.read_barrier()
        self.check(request)
        # Any barrier that is needed has been passed above, so the store can read locally.
        return await self._store.range(request, is_serializable=True)

    async def read_txn(self, txn: Txn) -> tuple[Result, int]:
        """Run a read-only transaction after checking the caller's permissions."""
        await self.node.read_barrier()
        self.check(txn)
        command = As(self._auth_info.user, self._auth_revision(), txn)
        applied = self.machine.state.apply(command, now_ms=0)  # only leases need the time
        if isinstance(applied.result, StoreError):
            raise applied.result
        return applied.result, applied.revision

    async def leases(self) -> tuple[Lease, ...]:
        """Return all leases, if the caller may read every key attached to them."""
        leases = await self._store.leases()
        caller = self.caller()
        for lease in leases:
            caller.check_lease(lease.id)
        return leases

    def check(self, command: Plain) -> None:
        """Raise unless this member's local auth state permits the command."""
        self.caller().check(command)

    def caller(self) -> Caller:
        """Return the caller, with the permissions from this member's local state."""
        state = self.machine.state
        return Caller(state.auth, state.leases, self._auth_info.user, self._auth_revision())

    def _auth_revision(self) -> int:
        """Return the revision of the users and roles, unless the caller is anonymous."""
        return self.machine.state.auth.revision if self._auth_info.user else ANONYMOUS_REVISION
