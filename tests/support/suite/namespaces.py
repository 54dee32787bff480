"""As root, gives each xdist worker its own network and mounts, so that tests cannot collide.

The tests that use Docker or a package index need the host's. They are one group, which is handed
out first, and the worker that gets it stays on the host. Any other leaves before its first test.
"""

import os
from pathlib import Path

import pytest

from pybernetes.linux.mounting import MS, mount
from pybernetes.linux.namespaces import MOUNT, NET, unshare
from pybernetes.linux.netlink import Netlink
from tests.support import requirements

from .groups import needs_host

LOOPBACK_INDEX = 1

_has_started = False


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> None:
    global _has_started
    is_first = not _has_started
    _has_started = True
    is_lane = getattr(item.config.option, "loadgroup", False)  # xdist sets it in workers
    if is_first and is_lane and not needs_host(item) and not requirements.unmet("namespaces"):
        leave_host()


def leave_host() -> None:
    """Move this thread to a network without a route out, and to mounts with an empty /run."""
    unshare(NET | MOUNT)
    mount("none", Path("/"), flags=MS.REC | MS.SLAVE)
    # The host's container engines would not see this worker's mounts.
    mount("tmpfs", Path("/run"), "tmpfs", options="mode=755")
    os.environ.pop("DOCKER_HOST", None)
    with Netlink() as kernel:
        kernel.set_up(LOOPBACK_INDEX)
    requirements.has_left_host = True
