"""Validation of membership changes, including etcd's quorum rules for started members."""

import pytest

from pybernetes.services.store.core.errors import (
    InvalidMemberUrls,
    MemberExists,
    MemberNotFound,
    MemberNotLearner,
    NotEnoughStarted,
    PeerUrlExists,
    StoreError,
    TooManyLearners,
)
from pybernetes.services.store.core.members import Member, Members, address, check_urls


def url(id: int) -> tuple[str, ...]:
    return (f"http://10.0.0.{id}:2380",)


def member(id: int, *, is_started: bool = True, is_learner: bool = False) -> Member:
    return Member(id, f"m{id}" if is_started else "", url(id), (), is_learner)


def started(count: int, *, unstarted: int = 0) -> Members:
    """Return `count` started voters followed by `unstarted` ones."""
    return Members(member(id, is_started=id <= count) for id in range(1, count + unstarted + 1))


def is_rejected(members: Members, error: type[StoreError], change: str, *args: object) -> bool:
    """Assert that a change raises `error`; return whether the members are unchanged."""
    before = members.all(), members.removed()
    options = {"is_learner": False} if change == "add" else {}
    with pytest.raises(error):
        getattr(members, change)(*args, **options)
    return (members.all(), members.removed()) == before


def test_members_are_sorted_by_id() -> None:
    members = Members([member(3), member(1)])
    members.add(2, url(2), is_learner=True)
    assert [each.id for each in members.all()] == [1, 2, 3]
    assert [each.id for each in members.voters()] == [1, 3]


def test_all_returns_the_same_tuple_until_a_change() -> None:
    members = started(3)
    before = members.all()
    assert members.all() is before
    members.publish(9, "unknown", ())
    assert members.all() is before
    members.publish(1, "one", ())
    assert members.all() is not before


def test_new_member_has_no_name_until_it_publishes_one() -> None:
    members = started(3)
    members.add(4, url(4), is_learner=False)
    assert members.get(4) == Member(4, "", url(4))
    members.publish(4, "four", ("http://10.0.0.4:2379",))
    assert members.get(4) == Member(4, "four", url(4), ("http://10.0.0.4:2379",))


def test_publish_does_not_promote_a_learner() -> None:
    members = started(1)
    members.add(2, url(2), is_learner=True)
    members.publish(2, "two", ())
    (learner,) = [each for each in members.all() if each.is_learner]
    assert learner.name == "two"


def test_member_id_cannot_be_reused() -> None:
    members = started(3)
    assert is_rejected(members, MemberExists, "add", 3, url(9))
    members.remove(3)
    assert members.is_removed(3)
    assert members.removed() == (3,)
    assert is_rejected(members, MemberExists, "add", 3, url(9))


def test_changes_to_an_unknown_member_are_rejected() -> None:
    members = started(3)
    assert is_rejected(members, MemberNotFound, "remove", 9)
    assert is_rejected(members, MemberNotFound, "promote", 9)
    assert is_rejected(members, MemberNotFound, "update", 9, url(9))
    members.publish(9, "nine", ())
    assert members.get(9) is None


def test_only_a_learner_can_be_promoted() -> None:
    assert is_rejected(started(3), MemberNotLearner, "promote", 1)


def test_publish_by_a_removed_member_is_ignored() -> None:
    members = started(3)
    members.remove(3)
    members.publish(3, "three", ())
    assert members.get(3) is None


def test_duplicate_peer_url_is_rejected() -> None:
    members = started(3)
    assert is_rejected(members, PeerUrlExists, "add", 4, (*url(4), *url(2)))
    assert is_rejected(members, PeerUrlExists, "update", 3, url(2))
    members.update(3, (*url(3), "http://10.0.0.33:2380"))  # a member may keep its own URL
    members.remove(2)
    members.update(3, url(2))  # the URL is free now
    assert address(members.all()[-1]) == "10.0.0.2:2380"


def test_second_learner_is_rejected() -> None:
    members = started(3)
    members.add(4, url(4), is_learner=True)
    with pytest.raises(TooManyLearners):
        members.add(5, url(5), is_learner=True)
    members.remove(4)
    members.add(5, url(5), is_learner=True)
    assert [each.id for each in members.all()] == [1, 2, 3, 5]


@pytest.mark.parametrize(
    ("voters", "unstarted", "is_allowed"),
    [
        (1, 0, True),  # allowed, or a single member could never grow to two
        (1, 1, False),  # only one of three voters would be started: no quorum
        (2, 0, True),
        (2, 1, False),
        (3, 0, True),
        (3, 1, True),  # three of five started voters form a quorum
        (3, 2, False),
        (4, 0, True),
    ],
)
def test_adding_a_voter_requires_a_started_quorum(
    voters: int, unstarted: int, is_allowed: bool
) -> None:
    members = started(voters, unstarted=unstarted)
    id = voters + unstarted + 1
    if is_allowed:
        members.add(id, url(id), is_learner=False)
        assert len(members.voters()) == id
    else:
        assert is_rejected(members, NotEnoughStarted, "add", id, url(id))


def test_adding_a_learner_needs_no_started_quorum() -> None:
    members = started(1, unstarted=1)
    members.add(3, url(3), is_learner=True)
    assert len(members.voters()) == 2


@pytest.mark.parametrize(
    ("voters", "unstarted", "removed", "is_allowed"),
    [
        (3, 0, 1, True),
        (2, 0, 1, True),
        (1, 0, 1, False),  # no member would be left
        (2, 1, 1, False),  # only one of two voters would be started: no quorum
        (2, 1, 3, True),  # removes the unstarted member
        (3, 1, 1, True),
        (1, 1, 1, False),
        (1, 1, 2, True),
    ],
)
def test_removing_a_voter_requires_a_started_quorum(
    voters: int, unstarted: int, removed: int, is_allowed: bool
) -> None:
    members = started(voters, unstarted=unstarted)
    if is_allowed:
        members.remove(removed)
        assert members.get(removed) is None
        assert members.is_removed(removed)
    else:
        assert is_rejected(members, NotEnoughStarted, "remove", removed)


def test_removing_a_learner_needs_no_started_quorum() -> None:
    members = Members([member(1), member(2, is_started=False, is_learner=True)])
    members.remove(2)
    assert [each.id for each in members.all()] == [1]


@pytest.mark.parametrize(
    ("voters", "unstarted", "is_started", "is_allowed"),
    [
        (1, 0, True, True),
        (1, 0, False, True),  # allowed, or a single member could never grow to two
        (1, 1, True, True),
        (1, 1, False, False),
        (2, 0, False, True),
        (2, 1, False, False),
        (2, 1, True, True),
    ],
)
def test_promoting_a_learner_requires_a_started_quorum(
    voters: int, unstarted: int, is_started: bool, is_allowed: bool
) -> None:
    learner = member(9, is_started=is_started, is_learner=True)
    members = Members([*started(voters, unstarted=unstarted).all(), learner])
    if is_allowed:
        members.promote(9)
        assert len(members.voters()) == voters + unstarted + 1
    else:
        assert is_rejected(members, NotEnoughStarted, "promote", 9)


def test_peer_url_must_be_scheme_host_and_port() -> None:
    for good in ("http://a:1", "https://a.b.c:2380", "http://[::1]:2380"):
        check_urls((good,))
    bad = ("", "a:1", "ftp://a:1", "http://a", "http://:1", "http://a:1/", "http://a:99999")
    for urls in ((), *((each,) for each in bad), ("http://a:1", "b")):
        with pytest.raises(InvalidMemberUrls):
            check_urls(urls)
    assert is_rejected(started(3), InvalidMemberUrls, "add", 4, ())
    assert is_rejected(started(3), InvalidMemberUrls, "update", 3, ("nowhere",))
