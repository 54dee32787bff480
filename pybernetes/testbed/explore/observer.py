"""Follows every change in the cluster of one explorer run, through one etcd watch of its store.

The explorer uses the changes to tell when a step of its scenario is over, and compares the
resulting `State` between runs. The observer also notices if the cluster stalls, as on an overloaded
machine, so that the operator is not blamed for that.
"""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any

import grpc
import orjson

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery.errors import qualified
from pybernetes.machinery.redaction import Redactor
from pybernetes.machinery.resource import Json
from pybernetes.operations.store import etcd, stores
from pybernetes.rpc.etcd import kv_pb2
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.testbed.core.states import (
    MASK,
    VOLATILE_RESOURCES,
    Ignores,
    Key,
    State,
    is_derived,
    words_of,
)

from ..core.history import Change
from ..core.requests import Request
from ..rewinding import is_housekeeping
from .tasks import in_background

PING_S = 3.0
"""The silence after which the store is pinged. A node's heartbeats usually come sooner."""
STALL_S = 7.0
"""The silence that counts as a stall: correct clients may then fail, or lose their leadership."""


def decode(path: bytes, value: bytes, spec: ClusterSpec) -> tuple[Key, Json] | None:
    """Return the object in a record of the store; None if the record is never compared.

    That applies to volatile resources, such as Events, and to housekeeping: the objects that the
    cluster's own services write even when it is idle.
    """
    # A key is /registry/PLURAL/... in the core group, and /registry/GROUP/PLURAL/... in others.
    segments = path.decode(errors="replace").split("/")[1:]
    root, first, second = [*segments, "", "", ""][:3]
    if root != "registry" or not value.startswith(b"{") or first in VOLATILE_RESOURCES:
        return None
    if is_housekeeping(path, value):
        return None
    # Each run has a data directory of its own, which must not count as a difference.
    obj = orjson.loads(value.replace(f"{spec.data_dir}/".encode(), f"{MASK}/".encode()))
    group, _, _version = obj.get("apiVersion", "").rpartition("/")
    plural = second if group else first
    if "kind" not in obj or plural in VOLATILE_RESOURCES:
        return None
    metadata = obj["metadata"]
    key = Key(
        resource=qualified(group, plural),
        kind=obj["kind"],
        namespace=metadata.get("namespace", ""),
        name=metadata.get("name", ""),
    )
    return key, obj


class Observer:
    """Records the changes since the watch began.

    `initial_objects` are those of the snapshot from which the cluster was started. `ignores` has
    the rules that exclude objects or fields from the comparison. `redactor` gets each Secret.
    """

    def __init__(
        self,
        spec: ClusterSpec,
        channel: grpc.aio.Channel,
        initial_objects: Mapping[Key, Json],
        ignores: Ignores,
        redactor: Redactor,
    ) -> None:
        self._channel = channel
        self._initial_objects = initial_objects
        self._ignores = ignores
        self._redactor = redactor
        self._spec = spec
        self.revision = 0
        """The revision up to which changes have been seen."""
        self._has_received = asyncio.Event()
        """Set after each watch response, to wake `catch_up`."""
        self._written: dict[Key, Json | None] = {}
        """The objects that have been written; None for those that no longer exist."""
        self._existing = set(initial_objects)
        """The objects that existed at the end of the previous step."""
        self._deleted: set[Key] = set()
        """The objects of `_existing` that this step has deleted, even if they exist again."""
        self._words: set[str] = set()
        """The words in the names of all written objects, used to recognise generated names."""
        self._derived: dict[Key, Json | None] = {}
        """Like `_written`, for the objects that built-in controllers derive from others."""
        self.change_counts: Counter[Key] = Counter()
        """How often each object has changed in a way that is not ignored; the caller clears it."""
        self.history: list[Change] = []
        """The changes that `change_counts` counts, in order; the caller clears it."""
        self.has_seen_kopf = False
        """Whether an object has had kopf's annotation. kopf retries much later than others."""
        self.has_changed = asyncio.Event()
        """Set by each change that `change_counts` counts; the caller clears it."""
        self._heard_at = time.monotonic()
        self._longest_silence_s = 0.0

    def _note_heard(self) -> None:
        before = self._heard_at
        self._heard_at = time.monotonic()
        self._longest_silence_s = max(self._longest_silence_s, self._heard_at - before)

    async def ping(self) -> None:
        """Ping the store whenever it has been silent for PING_S, until cancelled.

        An idle cluster is thus not mistaken for a stalled one.
        """
        while True:
            left_s = self._heard_at + PING_S - time.monotonic()
            if left_s > 0:
                await asyncio.sleep(left_s)
            else:
                await self.current_revision()
                self._note_heard()

    def check_not_stalled(self) -> None:
        """Raise ClusterError if the store has ever been silent for longer than STALL_S."""
        self._note_heard()  # so that the current silence counts too
        if self._longest_silence_s > STALL_S:
            raise ClusterError(
                f"the cluster of a run did not respond for {self._longest_silence_s:.0f} s"
            )

    async def current_revision(self) -> int:
        """Return the store's revision."""
        request = pb.RangeRequest(key=etcd.REGISTRY[0])
        response = await pb_grpc.KVStub(self._channel).Range(request, timeout=etcd.CALL_S)
        return int(response.header.revision)

    async def touch(self, request: Request) -> None:
        """Give the object of a request a new resourceVersion, as a write by another client does."""
        namespace = "" if request.resource == "namespaces" else request.namespace
        parts = ("/registry", request.group, request.resource, namespace, request.name)
        key = "/".join(filter(None, parts)).encode()
        exists = pb.Compare(
            key=key, result=pb.Compare.GREATER, target=pb.Compare.VERSION, version=0
        )
        put = pb.RequestOp(request_put=pb.PutRequest(key=key, ignore_value=True))
        txn = pb.TxnRequest(compare=[exists], success=[put])
        await pb_grpc.KVStub(self._channel).Txn(txn, timeout=etcd.CALL_S)

    async def follow(self) -> None:
        """Note the changes after `revision`, until cancelled. Raises ClusterError."""
        range_start, range_end = etcd.ALL_KEYS  # so that every revision has an event
        create = pb.WatchCreateRequest(
            key=range_start, range_end=range_end, start_revision=self.revision + 1, prev_kv=True
        )
        call: Any = pb_grpc.WatchStub(self._channel).Watch()
        try:
            await call.write(pb.WatchRequest(create_request=create))
            while (response := await call.read()) is not grpc.aio.EOF and not response.canceled:
                for event in response.events:
                    self._record_event(event)
                    self.revision = event.kv.mod_revision
                self._has_received.set()
                self._note_heard()
        except grpc.RpcError as error:
            raise ClusterError(f"the cluster of a run has failed: {error.details()}") from None
        finally:
            call.cancel()
        raise ClusterError("the cluster of a run has ended the watch of its store")

    def _record_event(self, event: Any) -> None:
        is_deleted = event.type == kv_pb2.Event.DELETE
        record = event.prev_kv if is_deleted else event.kv
        decoded = decode(event.kv.key, record.value, self._spec)
        if decoded is None:
            return
        key, last_version = decoded
        if key.resource == "secrets":
            self._redactor.add(last_version)
        obj = None if is_deleted else last_version
        self._words.update(words_of(f"{key.namespace} {key.name}"))
        if b"kopf" in event.kv.value and b"last-handled-conf" in event.kv.value:
            self.has_seen_kopf = True
        if self._ignores.hides(key):
            return
        if key in self._derived or is_derived(last_version):
            old = self._derived.get(key)
            self._derived[key] = obj
        else:
            old = self._written.get(key, self._initial_objects.get(key))
            self._written[key] = obj
            if is_deleted and key in self._existing:
                self._deleted.add(key)
        change = Change(
            time=time.monotonic(),
            revision=event.kv.mod_revision,
            key=key,
            old=old,
            new=obj,
            is_derived=key in self._derived,
        )
        if not change.is_idle(self._ignores):
            self.history.append(change)
            self.change_counts[key] += 1
            self.has_changed.set()

    async def catch_up(self) -> None:
        """Wait until every write before the call has been seen."""
        revision = await self.current_revision()
        while self.revision < revision:
            self._has_received.clear()
            await self._has_received.wait()

    def state(self) -> State:
        """Return the current state."""
        return State(dict(self._written), frozenset(self._deleted), frozenset(self._words))

    def objects(self) -> list[Json]:
        """Return all objects except volatile ones. Ignored ones are as in the snapshot."""
        objects = {**self._initial_objects, **self._written, **self._derived}
        return [obj for obj in objects.values() if obj is not None]

    def end_step(self) -> None:
        """End a step of the scenario.

        In the next step, only the objects that exist now can count as deleted.
        """
        self._deleted.clear()
        self._existing = {
            key for key, obj in {**self._initial_objects, **self._written}.items() if obj
        }


@asynccontextmanager
async def open_observer(
    spec: ClusterSpec, initial_objects: Mapping[Key, Json], ignores: Ignores, redactor: Redactor
) -> AsyncIterator[Observer]:
    """Observe a cluster for the duration of a block."""
    servers = stores.servers(spec)
    async with dial(servers.addresses[0], servers.tls, keepalive=False) as channel:
        observer = Observer(spec, channel, initial_objects, ignores, redactor)
        observer.revision = await observer.current_revision()
        async with in_background(observer.follow()), in_background(observer.ping()):
            yield observer
