"""Tests on a real Linux host in a VM. They run only with `make test-hosts`, or `-m hosts`."""

import pytest

from tests.support.requirements import require

from . import image
from .vm import booted


def pytest_itemcollected(item):
    item.add_marker(pytest.mark.hosts)
    item.add_marker(pytest.mark.timeout(0))  # each command in the VM has its own limit


@pytest.fixture(scope="session")
def disks(tmp_path_factory):
    require("root", "kubectl", "micromamba", "mmdebstrap", "qemu-system-x86_64")
    system = image.system()
    checkout = tmp_path_factory.mktemp("disks") / "checkout.img"
    image.checkout(system, checkout)
    yield system, checkout
    checkout.unlink()


@pytest.fixture(scope="module")
def vm(disks, tmp_path_factory):
    """A VM for each test file."""
    with booted(*disks, tmp_path_factory.mktemp("vm") / "console.log") as vm:
        yield vm
