import pytest

from pybernetes.services.store.core.errors import LeaseNotFound, LeaseTtlTooLarge
from pybernetes.services.store.core.lease import HEAP_SLACK, TTL_MAX_S, TTL_MIN_S, Leases


def test_short_ttl_is_raised_to_the_minimum() -> None:
    assert Leases().grant(1, 0, now_ms=0).ttl_s == TTL_MIN_S


def test_ttl_above_the_maximum_is_rejected() -> None:
    with pytest.raises(LeaseTtlTooLarge):
        Leases().grant(1, TTL_MAX_S + 1, now_ms=0)


def test_expired_leases_are_returned_oldest_first_up_to_the_limit() -> None:
    leases = Leases()
    for id, ttl_s in ((1, 30), (2, 10), (3, 20), (4, 99)):
        leases.grant(id, ttl_s, now_ms=0)
    assert leases.due(30_000, limit=10) == (2, 3, 1)
    assert leases.due(30_000, limit=2) == (2, 3)
    assert leases.due(9_999, limit=10) == ()


def test_key_is_attached_to_at_most_one_lease() -> None:
    leases = Leases()
    leases.grant(1, 10, now_ms=0)
    leases.grant(2, 10, now_ms=0)
    leases.attach(b"k", 1)
    leases.attach(b"k", 2)
    assert leases.remove(1) == ()
    assert leases.remove(2) == (b"k",)
    with pytest.raises(LeaseNotFound):
        leases.get(2)


def test_renewed_lease_expires_at_its_new_deadline() -> None:
    leases = Leases()
    leases.grant(1, 10, now_ms=0)
    leases.grant(2, 10, now_ms=0)
    leases.renew(1, now_ms=8_000)
    assert leases.due(10_000, limit=10) == (2,)
    assert leases.due(10_000, limit=10) == (2,)
    leases.remove(2)
    assert leases.due(17_999, limit=10) == ()
    assert leases.due(18_000, limit=10) == (1,)


def test_restart_resets_deadlines_to_the_new_leaders_clock() -> None:
    leases = Leases()
    leases.grant(1, 10, now_ms=1_000_000)
    leases.restart(now_ms=5_000)
    assert leases.due(14_999, limit=10) == ()
    assert leases.due(15_000, limit=10) == (1,)


def test_removed_leases_do_not_leak_heap_entries() -> None:
    leases = Leases()
    for _ in range(5 * HEAP_SLACK):
        leases.grant(1, 3_600, now_ms=0)
        leases.remove(1)
    assert len(leases._deadlines) <= HEAP_SLACK + 2
    leases.grant(1, 3_600, now_ms=0)
    assert leases.due(3_600_000, limit=10) == (1,)
