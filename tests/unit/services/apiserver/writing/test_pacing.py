"""Which writes wait before they start, and for how long; in virtual time."""

import asyncio

import pytest

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import ConfigMap
from pybernetes.schema import scheme
from pybernetes.services.apiserver.core.watching.lag import STALLED_S
from pybernetes.services.apiserver.storage.cache import Caches
from pybernetes.services.apiserver.storage.etcd import Etcd
from pybernetes.services.apiserver.storage.paths import Layout
from pybernetes.services.apiserver.writing.pacing import STALL_CHECK_S, STARTS_PER_ITERATION, Pacing
from tests.support.loop import simulate


def caches_without_a_store():
    return Caches(Etcd([], None), Layout(scheme.load()), lambda group, plural: dict)


async def test_writes_start_in_order_and_a_lease_passes_them():
    pacing = Pacing(caches_without_a_store())
    started = []

    async def write(name, kind):
        await pacing.wait(kind.resource)
        started.append(name)

    crowd = [write(number, ConfigMap) for number in range(100)]
    await asyncio.gather(*crowd, write("lease", Lease))
    assert started == [*range(STARTS_PER_ITERATION), "lease", *range(STARTS_PER_ITERATION, 100)]


@pytest.mark.parametrize(("kind", "expected_s"), [(ConfigMap, STALLED_S - 1), (Lease, 0)])
def test_writes_wait_for_a_late_cache_until_it_counts_as_stalled(kind, expected_s):
    async def main(rng):
        now_s = asyncio.get_running_loop().time
        caches = caches_without_a_store()
        caches.lag.record_write(1, now_s=now_s())
        await asyncio.sleep(1)
        started_s = now_s()
        pacing = Pacing(caches)
        await asyncio.gather(*(pacing.wait(kind.resource) for _ in range(100)))
        return now_s() - started_s

    assert simulate(main, seed=1) == pytest.approx(expected_s, abs=STALL_CHECK_S)
