"""The watch of the store may be asked for progress, or abandoned, at any moment of its start."""

import asyncio
from contextlib import aclosing

import pytest

from pybernetes.component.rpc.transports import Pair
from pybernetes.machinery.errors import Unavailable
from pybernetes.services.apiserver.storage.etcd import Etcd
from pybernetes.services.apiserver.storage.etcd_watch import EtcdWatch
from tests.support.local_store import local_store

pytestmark = [pytest.mark.core, pytest.mark.timeout(60)]


@pytest.fixture(params=Pair)
async def etcd(request, tmp_path):
    with local_store(tmp_path, members=1) as store:
        client = Etcd([store.members[0].listen], None, pair=request.param)
        yield client
        await client.close()


async def first_keys(watch):
    async with aclosing(watch.batches()) as batches:
        batch = await anext(batches)
    return [change.key for change in batch.changes]


async def test_progress_never_overtakes_earlier_changes(etcd):
    await etcd.touch("/a/key")
    for period in range(1, 100):  # in iterations of the event loop
        watch = EtcdWatch(etcd, "/a/", start_revision=1)
        reading = asyncio.ensure_future(first_keys(watch))
        while not reading.done():
            await watch.request_progress()
            for _ in range(period):
                await asyncio.sleep(0)
        assert reading.result() == ["/a/key"]


async def test_abandoned_watch_ends(etcd):
    watch = EtcdWatch(etcd, "/a/", start_revision=1)
    reading = asyncio.ensure_future(first_keys(watch))
    while not reading.done():
        watch.abandon()
        await asyncio.sleep(0)
    with pytest.raises(Unavailable, match="timed out"):
        reading.result()
