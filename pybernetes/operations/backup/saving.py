"""Writes a cluster to an archive, for `pybernetes backup` and `pybernetes save`.

There are two entry points:

- `save`, for `pybernetes backup`, writes the objects, CAs and settings.
- `save_whole`, for `pybernetes save`, adds volumes and images. It pauses the containers that use a
  PV, so that objects and volumes agree.

The objects come from the running store, or from the directory of a stopped member (`read_offline`).
"""

import asyncio
import os
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import (
    AsyncExitStack,
    ExitStack,
    asynccontextmanager,
    closing,
    contextmanager,
    nullcontext,
)
from dataclasses import replace
from pathlib import Path
from typing import IO, Any

import grpc
import msgspec

import pybernetes
from pybernetes.cluster import fault_record, plan, run_dir, store_data
from pybernetes.cluster.preflight import known_runtime
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.clock import SystemClock
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.linux.presence import exists
from pybernetes.machinery import timestamps
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd.kv_pb2 import KeyValue
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc
from pybernetes.services.nodeagent.volumes import provisioned
from pybernetes.services.store.backup.offline import Replayed, replay
from pybernetes.services.store.core.state import State
from pybernetes.services.store.storage.directory import WrongDirectory
from pybernetes.uninterrupted import in_thread

from .. import activity
from ..store import etcd, stores
from . import archive, control_plane, engine_images, outside, ownership, parts
from .archive import Manifest
from .destinations import SUFFIX, Destination
from .ownership import Origin
from .relocation import ENCRYPTED

PAGE_BYTES = 4 << 20
ENCRYPTION_VARIABLE = "PYBERNETES_APISERVER_ENCRYPTION_PROVIDER_CONFIG"
"""The environment variable that holds the path of the API server's EncryptionConfiguration."""


@dataclass(frozen=True, slots=True)
class Saved:
    """An archive that was written and verified."""

    manifest: Manifest
    keys: int
    size_bytes: int
    origin: Origin
    replaced: Origin | None
    """The earlier archive of that name, if there was one."""
    paused: int = 0
    """The number of containers that were paused."""
    paused_s: float = 0.0
    unsaved: Sequence[str] = ()
    """Descriptions of the volumes whose data is not in the archive, such as external PVs."""


def name_prefix(spec: ClusterSpec) -> str:
    """Return the name prefix of this machine's archives."""
    return "".join(f"{part}-" for part in ("pybernetes", spec.name, spec.machine) if part)


def archive_name(prefix: str) -> str:
    """Return the name for an archive that is written now."""
    return f"{prefix}{SystemClock().now():%Y%m%dT%H%M%SZ}{SUFFIX}"


def save(spec: ClusterSpec, target: Destination, name: str, state: State | None = None) -> Saved:
    """Write an archive of `state`, or else of the running store. Raises ClusterError or OSError."""
    with _new_archive(spec, target, name, archive.FORMAT) as builder:
        asyncio.run(_copy_keys(spec, builder, state))
        return builder.finish(target.url(name))


def save_whole(spec: ClusterSpec, target: Destination, name: str, *, is_down: bool) -> Saved:
    """Write an archive that also has the volumes and images. Raises ClusterError or OSError.

    Images are saved after the containers have resumed. This is safe because an image never changes.
    `is_down` says that the cluster is stopped, so that nothing needs to be paused.
    """
    if spec.machine:
        raise ClusterError("a multi-machine cluster cannot be saved; use `pybernetes backup`")
    if is_down and _was_killed(spec):
        raise ClusterError(
            "the cluster's services were killed, and its pods may still write to their volumes;"
            " run `pybernetes up` or `pybernetes down` first"
        )
    runtime = known_runtime(spec)
    if runtime == "process":
        spec = replace(spec, runtime=runtime)
    offline_state = read_offline(spec).state if is_down and spec.stores else None

    async def copy_objects_and_volumes(builder: _ArchiveBuilder) -> tuple[int, float]:
        """Return how many containers paused, and for how long."""
        activity.doing("pausing the pods that have a PVC")
        async with nullcontext(0) if is_down else freeze_volumes(spec) as paused:
            started_s = time.monotonic()  # excludes any wait for another save's freeze
            await _copy_keys(spec, builder, offline_state)
            _require_directories(spec, builder.volume_records)
            with closing(parts.pack("volumes", spec.data_dir)) as frames:
                # Read in a thread, so that the event loop keeps the Freeze calls alive.
                while part_and_frame := await in_thread(next, frames, None):
                    builder.add_frame("volumes", *part_and_frame)
        return paused, time.monotonic() - started_s

    with _new_archive(spec, target, name, archive.FORMAT_WITH_PARTS) as builder:
        paused, paused_s = asyncio.run(copy_objects_and_volumes(builder))
        if is_down and run_dir.supervisor_pid(spec.run) is not None:
            raise ClusterError("the cluster was started while it was being saved; try again")
        unsaved = outside.volumes(builder.volume_records, spec)
        if runtime == "process":
            builder.add_images(parts.pack("images", spec.data_dir))
        elif runtime in ("docker", "cri"):
            builder.add_images(engine_images.pack(spec, runtime, builder.images))
        saved = builder.finish(target.url(name))
    return replace(saved, paused=paused, paused_s=paused_s, unsaved=unsaved)


@contextmanager
def _new_archive(
    spec: ClusterSpec, target: Destination, name: str, format: int
) -> Iterator[_ArchiveBuilder]:
    """Yield the builder of an archive, which may replace only an earlier one of its own."""
    with target.create(name) as file, closing(_ArchiveBuilder(spec, file, format)) as builder:
        builder.replaced = ownership.require_replaceable(target, name, builder.origin)
        yield builder
        # A save can take minutes, during which another command may have written the file.
        ownership.require_replaceable(target, name, builder.origin)


def _require_directories(spec: ClusterSpec, records: Iterable[KeyValue]) -> None:
    """Raise ClusterError if a PV has lost its directory, since it would be restored empty."""
    live_keys = {record.key for record in records if b'"deletionTimestamp"' not in record.value}
    # A node keeps a marker, named after the PV, for each PV whose directory has been used.
    for marker in spec.data_dir.glob(f"nodes/*/{provisioned.USED}/*"):
        node_directory = marker.parents[1]
        path = provisioned.root_of(node_directory) / marker.name
        if f"/registry/persistentvolumes/{path.name}".encode() in live_keys and not exists(path):
            raise ClusterError(f"the PV directory {path} is missing; restore it, or delete its PVC")


def is_down(spec: ClusterSpec) -> bool:
    """Return whether none of a cluster's services runs."""
    return run_dir.supervisor_pid(spec.run) is None and not run_dir.running_pids(spec.run)


def _was_killed(spec: ClusterSpec) -> bool:
    """Return whether services have run since the boot, and nothing has cleaned up after them."""
    uptime_s = float(Path("/proc/uptime").read_text().split()[0])
    booted_s = SystemClock().now().timestamp() - uptime_s
    return any(pid_file.stat().st_mtime > booted_s for pid_file in spec.run.glob("*.pid"))


def read_offline(spec: ClusterSpec, *, warns: bool = True) -> Replayed:
    """Read this machine's stopped store members, and return the one with the newest Raft log.

    Raises ClusterError if no member can be read.
    """
    replicas = []
    problems = []
    for member in stores.members(spec):
        try:
            replicas.append(replay(member.directory, member.name))
        except WrongDirectory as error:
            problems.append(str(error))
    if not replicas:
        raise ClusterError("\n".join([*problems, f"See {store_data.GUIDE}."]))
    if warns:
        for problem in problems:
            print(f"Warning: a store member is left out: {problem}")
    return max(replicas, key=lambda replica: (replica.term, replica.index))


class _ArchiveBuilder:
    """An archive that is being written. Call `begin`, then the `add` methods, then `finish`."""

    def __init__(self, spec: ClusterSpec, file: IO[bytes], format: int) -> None:
        self._file = file
        self._format = format
        self._control_plane = control_plane.collect(spec)
        self._settings = control_plane.encode(spec, self._control_plane)
        self._manifest = Manifest(
            format=format,
            version=pybernetes.__version__,
            time=timestamps.format(SystemClock().now()),
            machine=spec.machine,
            revision=0,  # `begin` sets it
            backup_id=ownership.ensure_backup_id(spec),
        )
        self.origin = ownership.origin_of(self._manifest, self._settings)
        self.replaced: Origin | None = None
        self._cleanup = ExitStack()
        self._key_count = 0
        self.lease_ids: set[int] = set()
        """The IDs of the etcd leases that the added keys are attached to."""
        self.volume_records: list[KeyValue] = []
        """For `save_whole`: the records of pods, Services and PVs, to check their volumes."""
        self.images: set[str] = set()
        """For `save_whole`: the images that the added objects refer to."""

    def begin(self, revision: int) -> None:
        """Create `self.writer`, for an archive of the store at this revision."""
        self._manifest = msgspec.structs.replace(self._manifest, revision=revision)
        self.writer = archive.Writer(self._file, self._manifest, self._settings)
        self._cleanup.callback(self.writer.close)

    def add_page(self, records: Sequence[KeyValue]) -> None:
        """Add a page of keys."""
        has_config = (
            self._control_plane.environment.get(ENCRYPTION_VARIABLE) in self._control_plane.files
        )
        if not has_config and any(record.value.startswith(ENCRYPTED) for record in records):
            raise ClusterError(
                "the store has encrypted objects, which a backup could not restore without the"
                f" encryption configuration: {ENCRYPTION_VARIABLE} must name that file"
            )
        self.lease_ids.update(record.lease for record in records if record.lease)
        self._key_count += len(records)
        self.writer.add_page(records)
        if self._format == archive.FORMAT_WITH_PARTS:
            self.volume_records += (
                record for record in records if record.key.startswith(outside.PREFIXES)
            )
            self.images.update(*(engine_images.named_in(record.value) for record in records))

    def add_frame(self, subject: str, part: str, frame: bytes) -> None:
        """Add the next frame of a part.

        `subject`, such as "images", goes into the progress text.
        """
        self.writer.add_frame(part, frame)
        activity.doing(f"saving the {subject}: {self._file.tell() / 1e6:.0f} MB written")

    def add_images(self, frames: parts.Frames) -> None:
        """Add the frames of images."""
        activity.doing("saving the images")
        with closing(frames):
            for part, frame in frames:
                self.add_frame("images", part, frame)

    def finish(self, url: str) -> Saved:
        """Complete and verify the archive."""
        if not self._key_count:
            raise ClusterError("the store is empty: there is nothing to back up")
        self.writer.finish()
        activity.doing("verifying the archive")
        archive.verify(self._file, url)
        size_bytes = self._file.seek(0, os.SEEK_END)
        return Saved(
            self._manifest,
            keys=self._key_count,
            size_bytes=size_bytes,
            origin=self.origin,
            replaced=self.replaced,
        )

    def close(self) -> None:
        self._cleanup.close()


async def _copy_keys(
    spec: ClusterSpec, builder: _ArchiveBuilder, offline_state: State | None
) -> None:
    activity.doing("saving the objects")
    if offline_state is not None:
        return _copy_state(offline_state, builder)
    async with etcd.connect(stores.servers(spec)) as store:
        builder.begin(store.revision)
        # From an external etcd, copy only Kubernetes' own keys.
        async for page in store.pages(etcd.REGISTRY if spec.etcd_servers else etcd.ALL_KEYS):
            builder.add_page(page)
        builder.writer.add_leases(await store.time_to_live(sorted(builder.lease_ids)))


def _copy_state(offline_state: State, builder: _ArchiveBuilder) -> None:
    records = (
        KeyValue(
            key=record.key, value=record.value, mod_revision=record.mod_revision, lease=record.lease
        )
        for record in offline_state.mvcc.live_records(*etcd.ALL_KEYS)
    )
    builder.begin(offline_state.mvcc.revision)
    for page in _split_into_pages(records):
        builder.add_page(page)
    builder.writer.add_leases(
        {id: offline_state.leases.get(id).ttl_s for id in sorted(builder.lease_ids)}
    )


def _split_into_pages(records: Iterable[KeyValue]) -> Iterator[list[KeyValue]]:
    page: list[KeyValue] = []
    size = 0
    for record in records:
        page.append(record)
        size += record.ByteSize()
        if size >= PAGE_BYTES:
            yield page
            page = []
            size = 0
    if page:
        yield page


@asynccontextmanager
async def freeze_volumes(spec: ClusterSpec) -> AsyncIterator[int]:
    """Keep the local PVs unchanged for a block; yield the number of paused containers.

    Raises ClusterError, also after the block if a node has not kept its PVs unchanged.
    """
    if faults := fault_record.read(spec).faults:
        state = faults[0].describe()
        raise ClusterError(f"cannot copy volumes while {state}; run `pybernetes node heal`")
    async with AsyncExitStack() as stack:  # always in one order, so two saves cannot deadlock
        paused = 0
        for number in spec.node_numbers:
            paused += await stack.enter_async_context(_freeze_node(spec, number))
        yield paused


@asynccontextmanager
async def _freeze_node(spec: ClusterSpec, number: int) -> AsyncIterator[int]:
    """Hold a node's Freeze call open for a block; yield the number of paused containers."""
    administrator = TlsFiles.of_admin(spec.pki)
    async with dial(plan.node_process(spec, number).health, administrator) as channel:
        call: Any = pb_grpc.NodeAgentStub(channel).Freeze()
        try:
            yield (await call.read()).containers  # the node replies once they are paused
            await call.done_writing()  # ends the freeze
            await call.read()  # raises if the call has failed meanwhile
        except grpc.RpcError as error:
            cause = error.details()
            if error.code() == grpc.StatusCode.UNIMPLEMENTED:
                cause = "it runs an earlier version; run `pybernetes up`"
            text = f"cannot keep the volumes of {spec.node_name(number)} unchanged: {cause}"
            raise ClusterError(text) from None
        finally:
            call.cancel()
