"""The members of the store's Raft cluster, which change one at a time. This module does no I/O.

As in etcd, a member is either a voter or a learner, which receives the log but does not vote.

A change is validated here when it is applied, against replicated state, so every member reaches the
same result. Checks that depend on liveness are made earlier by the leader.
"""

from collections.abc import Iterable
from urllib.parse import urlsplit

import msgspec

from .errors import (
    InvalidMemberUrls,
    MemberExists,
    MemberNotFound,
    MemberNotLearner,
    NotEnoughStarted,
    PeerUrlExists,
    TooManyLearners,
)

LEARNERS_MAX = 1
"""Maximum number of learners, as in etcd: each learner adds load on the leader."""


class Member(msgspec.Struct, frozen=True, array_like=True):
    """One member; its name and client URLs are empty until it has started once."""

    id: int
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...] = ()
    is_learner: bool = False


class Members:
    """The current members, and the IDs of removed ones."""

    def __init__(self, members: Iterable[Member] = (), removed: Iterable[int] = ()) -> None:
        self._members = {member.id: member for member in members}
        self._removed = dict.fromkeys(removed)  # used as an ordered set
        self._all = self._sorted()

    def all(self) -> tuple[Member, ...]:
        """Return all members, sorted by ID; the tuple is cached until the membership changes."""
        return self._all

    def _sorted(self) -> tuple[Member, ...]:
        return tuple(self._members[id] for id in sorted(self._members))

    def _put(self, member: Member) -> None:
        self._members[member.id] = member
        self._all = self._sorted()

    def removed(self) -> tuple[int, ...]:
        """Return the IDs of removed members, which can never be reused."""
        return tuple(self._removed)

    def get(self, id: int) -> Member | None:
        """Return a member; None if there is none of this ID."""
        return self._members.get(id)

    def is_removed(self, id: int) -> bool:
        """Return whether the member with this ID has been removed."""
        return id in self._removed

    def voters(self) -> tuple[Member, ...]:
        """Return the voting members."""
        return tuple(member for member in self.all() if not member.is_learner)

    # Mutations. A rejected change raises a StoreError and has no effect.

    def add(self, id: int, peer_urls: tuple[str, ...], *, is_learner: bool) -> None:
        """Add a member that will start later."""
        check_urls(peer_urls)
        if id in self._removed or id in self._members:
            raise MemberExists
        self._check_urls_unused(peer_urls)
        if is_learner:
            if sum(member.is_learner for member in self._members.values()) >= LEARNERS_MAX:
                raise TooManyLearners
        else:
            self._check_quorum(voter_delta=1, started_voters=_count_started(self.voters()))
        self._put(Member(id, name="", peer_urls=peer_urls, is_learner=is_learner))

    def promote(self, id: int) -> None:
        """Promote a learner to a voter."""
        member = self._require(id)
        if not member.is_learner:
            raise MemberNotLearner
        self._check_quorum(voter_delta=1, started_voters=_count_started([*self.voters(), member]))
        self._put(msgspec.structs.replace(member, is_learner=False))

    def update(self, id: int, peer_urls: tuple[str, ...]) -> None:
        """Change a member's peer URLs."""
        check_urls(peer_urls)
        member = self._require(id)
        self._check_urls_unused(peer_urls, except_id=id)
        self._put(msgspec.structs.replace(member, peer_urls=peer_urls))

    def remove(self, id: int) -> None:
        """Remove a member permanently."""
        member = self._require(id)
        if not member.is_learner:
            remaining = (voter for voter in self.voters() if voter.id != id)
            self._check_quorum(voter_delta=-1, started_voters=_count_started(remaining))
        del self._members[id]
        self._removed[id] = None
        self._all = self._sorted()

    def publish(self, id: int, name: str, client_urls: tuple[str, ...]) -> None:
        """Record a member's name and client URLs, unless it has been removed."""
        member = self._members.get(id)
        if member is not None:
            self._put(msgspec.structs.replace(member, name=name, client_urls=client_urls))

    def _require(self, id: int) -> Member:
        member = self._members.get(id)
        if member is None:
            raise MemberNotFound
        return member

    def _check_urls_unused(self, peer_urls: tuple[str, ...], except_id: int | None = None) -> None:
        for member in self._members.values():
            if member.id != except_id and set(member.peer_urls) & set(peer_urls):
                raise PeerUrlExists

    def _check_quorum(self, voter_delta: int, started_voters: int) -> None:
        """Reject a change after which the started voters would not form a majority.

        The change adds `voter_delta` voters. `started_voters` is how many of the resulting voters
        have started at least once.
        """
        voters = len(self.voters()) + voter_delta
        adds_second_voter = voter_delta == 1 and voters == 2
        if adds_second_voter and started_voters == 1:
            return  # otherwise a single-member cluster could never grow
        if started_voters < voters // 2 + 1:
            raise NotEnoughStarted


def _count_started(members: Iterable[Member]) -> int:
    """Count the members that have started at least once, and so have published their names."""
    return sum(1 for member in members if member.name)


def check_urls(urls: tuple[str, ...]) -> None:
    """Raise InvalidMemberUrls if the URLs are missing or malformed."""
    if not urls:
        raise InvalidMemberUrls
    for url in urls:
        try:
            parts = urlsplit(url)
            is_valid = parts.scheme in ("http", "https") and parts.hostname and parts.port
        except ValueError:
            is_valid = False
        if not is_valid or parts.path:
            raise InvalidMemberUrls


def address(member: Member) -> str:
    """Return a member's peer address as host:port."""
    return urlsplit(member.peer_urls[0]).netloc
