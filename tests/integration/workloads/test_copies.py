"""An ordinary user saves a cluster while its database takes writes, and starts copies of it."""

import stat
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from tests.support.prepared_cluster import NEEDS, PreparedCluster, started, write_images
from tests.support.rootless_user import rootless_user

pytestmark = [
    pytest.mark.core,
    pytest.mark.invariant,
    pytest.mark.needs(*NEEDS),
    pytest.mark.timeout(600),
]

COPIES = ("a", "b")
ORDERS = 10_000
CONTAINERS = "-ojsonpath={..containerStatuses[*]['containerID', 'restartCount']}"
PASSWORD = ("get", "secret/first", "-ojsonpath={.data.password}")


def rows(cluster: PreparedCluster) -> int:
    """Return the number of written rows, which must have no gap."""
    count, last = cluster.query("select count(*), max(id) from writes").split("|")
    assert count == last
    return int(count)


def change(cluster: PreparedCluster) -> None:
    """Write the cluster's name to its database and, through webhook and operator, to its API."""
    cluster.query(f"update customers set email = '{cluster.name}' where id = 1")
    with pytest.raises(AssertionError, match="this name is reserved"):
        cluster.add_tenant("admin")
    leader = cluster.add_tenant(cluster.name)
    assert leader == cluster.kubectl("get", "lease/tenants", "-ojsonpath={.spec.holderIdentity}")


def test_copies_have_every_acknowledged_write_and_then_go_their_own_ways() -> None:
    with rootless_user() as user, ThreadPoolExecutor(4) as pool, ExitStack() as cleanup:
        stacks = {name: ExitStack() for name in ("original", *COPIES)}
        cleanup.callback(lambda: list(pool.map(ExitStack.close, stacks.values())))

        def start(name: str, *flags: str) -> PreparedCluster:
            return stacks[name].enter_context(started(user, name, *flags))

        original = start("original")
        original.install(write_images(user.home), ORDERS)
        containers = original.kubectl("get", "pods", CONTAINERS)
        with original.taking_writes() as acknowledged:
            before_save = len(acknowledged)
            user.run("save", "prepared.tar", "--name=original")
            after_save = len(acknowledged)
            copies = list(pool.map(lambda name: start(name, "--from=prepared.tar"), COPIES))
        assert stat.S_IMODE((user.home / "prepared.tar").stat().st_mode) == 0o600
        assert after_save < len(acknowledged) == rows(original)
        (saved,) = set(map(rows, copies))
        assert before_save <= saved <= after_save + 1  # one may await its acknowledgement

        clusters = [original, *copies]
        list(pool.map(change, clusters))
        password = original.kubectl(*PASSWORD)
        for each in clusters:
            assert each.query("select count(*) from orders") == str(ORDERS)
            assert each.query("select email from customers where id = 1") == each.name
            secrets = each.kubectl("get", "secrets", "-ojsonpath={..metadata.name}").split()
            assert set(secrets) == {"operator", "first", each.name}
            assert each.kubectl(*PASSWORD) == password
        assert original.kubectl("get", "pods", CONTAINERS) == containers
