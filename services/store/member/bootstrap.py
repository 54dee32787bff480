"""Member bootstrap: founding a new cluster, joining an existing one, or restarting.

The initial members need no coordination: all compute the same IDs from --initial-cluster and start
from the same snapshot, which lists the members. A joining member queries the existing ones.
"""

import asyncio
from collections.abc import Mapping
from hashlib import sha256
from pathlib import Path

from pybernetes.component.tls import TlsFiles
from pybernetes.logs import get_logger
from pybernetes.primitives.dataclass import dataclass

from ..config import Config
from ..core.members import Member, Members, address
from ..core.state import State
from ..raft.journal import FIRST_INDEX
from ..raft.member_query import fetch_members
from ..raft.membership import member_name
from ..raft.messages import MembersResponse
from ..storage.directory import FORMAT, Owner, WrongDirectory, read_owner, write_owner
from ..storage.snapshots import SnapshotFiles

FETCH_RETRY_S = 1.0
"""Delay between attempts to fetch the member list."""

FETCH_ATTEMPTS = 30

log = get_logger("store")


class CannotJoin(Exception):
    """The member cannot join the cluster. The message explains how to fix that."""


@dataclass(frozen=True, slots=True)
class Origin:
    """The local member's identity, as determined at startup."""

    owner: Owner
    """The cluster and member that the data directory belongs to, as stored in member.json."""

    known_members: tuple[Member, ...] = ()
    """For a joining member: the member list that it received from the cluster."""

    may_have_lost_data: bool = False
    """The data directory may have been wiped: it is new, and no peer confirmed a first start."""


def cluster_id(members: Mapping[str, str], token: str) -> int:
    """Return a new cluster's ID: unique to the cluster, and the same on all its members."""
    texts = [f"{name}={peer_address}" for name, peer_address in sorted(members.items())]
    if token:
        texts.append(token)
    return _hash_id("cluster", *texts)


def initial_members(
    cluster: int, addresses: Mapping[str, str], *, is_tls: bool
) -> tuple[Member, ...]:
    """Return the initial members of a new cluster."""
    scheme = _scheme(is_tls=is_tls)
    return tuple(
        Member(_hash_id("member", f"{cluster:x}", name), name, (f"{scheme}://{peer_address}",))
        for name, peer_address in sorted(addresses.items())
    )


def _hash_id(*parts: str) -> int:
    """Derive a non-zero 63-bit ID from strings."""
    digest = sha256("\n".join(parts).encode()).digest()
    return (int.from_bytes(digest[:8], "big") >> 1) or 1


async def identify(
    config: Config, directory: Path, snapshot_files: SnapshotFiles, tls: TlsFiles | None
) -> Origin:
    """Determine this member's identity; raises WrongDirectory or CannotJoin."""
    disk = snapshot_files.disk
    owner = read_owner(disk, directory, config.name)
    if owner is not None:
        if snapshot_files.newest is not None:
            return Origin(owner)
        # The member has joined, but stopped before it received its first snapshot.
        response = await _fetch_members_with_retries(config, tls)
        return Origin(owner, response.members)
    # A snapshot at FIRST_INDEX is no data: `_bootstrap` writes it before member.json exists.
    has_snapshot_data = (
        snapshot_files.newest is not None and snapshot_files.newest.index > FIRST_INDEX
    )
    if has_snapshot_data or disk.files(directory / "wal", ""):
        raise WrongDirectory(f"{directory}: it has data, but member.json is missing")
    if config.initial_cluster_state == "new":
        origin = await _bootstrap(config, snapshot_files, tls)
    else:
        origin = await _join(config, tls)
    write_owner(disk, directory, origin.owner)
    return origin


async def _bootstrap(config: Config, snapshot_files: SnapshotFiles, tls: TlsFiles | None) -> Origin:
    """Bootstrap as an initial member of a new cluster."""
    addresses = config.members()
    cluster = cluster_id(addresses, config.initial_cluster_token)
    members = initial_members(cluster, addresses, is_tls=tls is not None)
    local_member = next(member for member in members if member.name == config.name)
    is_new = await _is_confirmed_new(config, cluster, local_member, tls)
    await snapshot_files.write(State(members=Members(members)), index=FIRST_INDEX, term=0)
    return Origin(_owner_record(cluster, local_member, config), may_have_lost_data=not is_new)


async def _is_confirmed_new(
    config: Config, cluster: int, local_member: Member, tls: TlsFiles | None
) -> bool:
    """Return whether a peer confirms that this member has never been started.

    As in etcd, a member that has published its client URLs has been started. Unresponsive peers are
    skipped, since all may be starting for the first time. Raises CannotJoin if a peer reports an
    earlier start: this member has voted with data that is now lost.
    """
    is_confirmed = False
    for name, peer_address in config.members().items():
        if name == config.name:
            continue
        response = await fetch_members((peer_address,), tls)
        if response is None or response.cluster != cluster:
            continue
        for member in response.members:
            if member.id == local_member.id:
                if member.client_urls:
                    raise _data_lost_error(member)
                is_confirmed = True
    return is_confirmed


async def _join(config: Config, tls: TlsFiles | None) -> Origin:
    """Join an existing cluster to which this member has been added."""
    response = await _fetch_members_with_retries(config, tls)
    peer_address = config.members()[config.name]
    local_member = next(
        (member for member in response.members if address(member) == peer_address), None
    )
    if local_member is None:
        peer_url = f"{_scheme(is_tls=tls is not None)}://{peer_address}"
        raise CannotJoin(
            f"the cluster has no member at {peer_address}: add it first, with"
            f" etcdctl member add {config.name} --peer-urls={peer_url}"
        )
    if local_member.name:  # an added member has no name until its first start
        raise _data_lost_error(local_member)
    log.info("joining", cluster=f"{response.cluster:x}", member=f"{local_member.id:x}")
    return Origin(_owner_record(response.cluster, local_member, config), response.members)


def _owner_record(cluster: int, local_member: Member, config: Config) -> Owner:
    return Owner(
        format=FORMAT, cluster=f"{cluster:x}", id=member_name(local_member.id), name=config.name
    )


def _scheme(*, is_tls: bool) -> str:
    return "https" if is_tls else "http"


def _data_lost_error(member: Member) -> CannotJoin:
    return CannotJoin(
        f"member {member.name} at {address(member)} has been started before, and its data is gone:"
        f" remove it with etcdctl member remove {member.id:x}, and add it again"
    )


async def _fetch_members_with_retries(config: Config, tls: TlsFiles | None) -> MembersResponse:
    """Ask the other members for the member list until one responds, or raise CannotJoin."""
    others = [
        peer_address for name, peer_address in config.members().items() if name != config.name
    ]
    for _ in range(FETCH_ATTEMPTS):
        response = await fetch_members(others, tls)
        if response is not None:
            return response
        await asyncio.sleep(FETCH_RETRY_S)
    raise CannotJoin(f"no member responds at {', '.join(others) or 'any address'}")
