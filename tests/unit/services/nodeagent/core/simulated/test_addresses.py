"""The pod CIDRs of simulated nodes."""

import pytest

from pybernetes.services.nodeagent.core.simulated.addresses import PODS_MAX, Blocks


def test_a_node_gets_the_cidr_that_it_had_unless_it_is_foreign_or_taken():
    blocks = Blocks()
    wanted = ("127.32.7.0/24", "127.32.7.0/24", "10.0.0.0/24", "fd00::/64")
    taken = [blocks.take(f"{number}", cidr).number for number, cidr in enumerate(wanted)]
    assert taken == [7, 0, 1, 2]
    for name in ("0", "unknown"):
        blocks.release(name)
    assert blocks.take("new", wanted[0]).cidr == wanted[0]


def test_the_addresses_of_adopted_pods_are_not_handed_out():
    block = Blocks().take("a")
    adopted = [block.reserve(each) for each in ("127.32.0.2", "127.32.1.2", "::1")]
    assert adopted == [2, None, None]
    assert [block.take() for _ in range(PODS_MAX - 1)] == [*range(3, PODS_MAX + 2)]
    with pytest.raises(LookupError, match="no address is left"):
        block.take()
