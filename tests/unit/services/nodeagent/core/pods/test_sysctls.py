"""The default sysctls of a pod's network."""

import pytest

from pybernetes.services.nodeagent.core.pods.sysctls import PING_GROUPS, network_defaults


@pytest.mark.parametrize(
    ("gid_map", "expected"),
    [
        ("         0          0 4294967295\n", "0 2147483647"),
        ("", "0 2147483647"),
        ("0 1000 1\n", "0 0"),
        ("0 1000 1\n1 100000 65536\n", "0 65536"),
    ],
)
def test_every_mapped_group_may_ping(gid_map: str, expected: str) -> None:
    assert network_defaults(gid_map)[PING_GROUPS] == expected
