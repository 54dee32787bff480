"""Writes one archive: from a store that has a quorum, or from a stopped member's directory."""

import asyncio
import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from typing import IO

import pybernetes
from pybernetes.cluster import store_data
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.clock import SystemClock
from pybernetes.machinery import timestamps
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd.kv_pb2 import KeyValue
from pybernetes.services.store.backup.offline import Replayed, replay
from pybernetes.services.store.core.state import State
from pybernetes.services.store.storage.directory import WrongDirectory

from . import archive, control_plane, etcd, stores
from .archive import Manifest
from .destinations import SUFFIX, Destination

PAGE_BYTES = 4 << 20
ENCRYPTED = b"k8s:enc:"
ENCRYPTION = "PYBERNETES_APISERVER_ENCRYPTION_PROVIDER_CONFIG"


@dataclass(frozen=True, slots=True)
class Saved:
    """An archive that was written and verified."""

    manifest: Manifest
    keys: int
    size_bytes: int


def name_prefix(spec: ClusterSpec) -> str:
    """Return the name prefix of this machine's archives."""
    return "".join(f"{part}-" for part in ("pybernetes", spec.name, spec.machine) if part)


def archive_name(prefix: str) -> str:
    """Return the name for an archive that is written now."""
    return f"{prefix}{SystemClock().now():%Y%m%dT%H%M%SZ}{SUFFIX}"


def save(spec: ClusterSpec, target: Destination, name: str, state: State | None = None) -> Saved:
    """Write an archive of `state`, or else of the running store. Raises ClusterError or OSError."""
    with target.create(name) as file:
        content = _Content(spec, file)
        if state is None:
            asyncio.run(_copy_live(spec, content))
        else:
            _copy_state(state, content)
        archive.verify(file, target.url(name))
        return Saved(content.manifest, content.keys, file.seek(0, os.SEEK_END))


def check_replaceable(target: Destination, name: str) -> str:
    """Return a note on what saving to `name` replaces. Raises ClusterError if it is no backup."""
    head = target.head(name, archive.HEAD_BYTES)
    if head is None:
        return "An earlier file of that name could not be read; if there was one, it was replaced."
    if not head:
        return ""
    if (time := archive.time_of(head)) is None:
        raise ClusterError(
            f"{target.url(name)} exists and is not a backup archive; delete it,"
            " or choose another name"
        )
    return f"It replaces the backup of {time}; name a directory to keep earlier backups."


def read_offline(spec: ClusterSpec, *, warns: bool = True) -> Replayed:
    """Return the state of this machine's member with the most recent log. Raises ClusterError."""
    replicas, problems = [], []
    for member in stores.members(spec):
        try:
            replicas.append(replay(member.directory, member.name))
        except WrongDirectory as error:
            problems.append(str(error))
    if not replicas:
        raise ClusterError("\n".join([*problems, f"See {store_data.GUIDE}."]))
    for problem in problems if warns else ():
        print(f"Warning: a store member is left out: {problem}")
    return max(replicas, key=lambda each: (each.term, each.index))


class _Content:
    """An archive that is being written."""

    manifest: Manifest

    def __init__(self, spec: ClusterSpec, file: IO[bytes]) -> None:
        self._spec, self._file = spec, file
        self._shared = control_plane.collect(spec)
        self._leases: set[int] = set()
        self.keys = 0

    @contextmanager
    def at(self, revision: int) -> Iterator[archive.Writer]:
        """Start the archive of a revision."""
        self.manifest = Manifest(
            version=pybernetes.__version__,
            time=timestamps.format(SystemClock().now()),
            machine=self._spec.machine,
            revision=revision,
        )
        settings = control_plane.encode(self._spec, self._shared)
        with closing(archive.Writer(self._file, self.manifest, settings)) as writer:
            yield writer
        if not self.keys:
            raise ClusterError("the store is empty: there is nothing to back up")

    def add(self, writer: archive.Writer, keys: Sequence[KeyValue]) -> None:
        """Add a page of keys."""
        has_config = self._shared.environment.get(ENCRYPTION) in self._shared.files
        if not has_config and any(each.value.startswith(ENCRYPTED) for each in keys):
            raise ClusterError(
                "the store has encrypted objects, which a backup could not restore without the"
                f" encryption configuration: {ENCRYPTION} must name that file"
            )
        self._leases.update(each.lease for each in keys if each.lease)
        self.keys += len(keys)
        writer.add_page(keys)

    @property
    def leases(self) -> list[int]:
        """The leases of the keys that were added."""
        return sorted(self._leases)


async def _copy_live(spec: ClusterSpec, content: _Content) -> None:
    async with etcd.connect(stores.servers(spec)) as store:
        with content.at(store.revision) as writer:
            async for page in store.pages(etcd.REGISTRY if spec.etcd_servers else etcd.ALL_KEYS):
                content.add(writer, page)
            writer.finish(await store.time_to_live(content.leases))


def _copy_state(state: State, content: _Content) -> None:
    keys = (
        KeyValue(
            key=record.key, value=record.value, mod_revision=record.mod_revision, lease=record.lease
        )
        for record in state.mvcc.live_records(*etcd.ALL_KEYS)
    )
    with content.at(state.mvcc.revision) as writer:
        for page in _pages(keys):
            content.add(writer, page)
        writer.finish({id: state.leases.get(id).ttl_s for id in content.leases})


def _pages(keys: Iterable[KeyValue]) -> Iterator[list[KeyValue]]:
    page: list[KeyValue] = []
    size = 0
    for each in keys:
        page.append(each)
        size += each.ByteSize()
        if size >= PAGE_BYTES:
            yield page
            page, size = [], 0
    if page:
        yield page
