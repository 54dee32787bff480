"""A node gets certificates from the sample signer and refreshes them, on a fake clock."""

import asyncio
import random
from datetime import timedelta

import msgspec
import pytest
from cryptography import x509

from pybernetes.api.certificates_v1 import PodCertificateRequest
from pybernetes.api.core_v1 import Event, Node, Pod, ServiceAccount
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import FakeClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.formats.certificates import key_of
from pybernetes.machinery.releases import NEWEST
from pybernetes.services.nodeagent.core.volumes.pod_certificates import (
    Pending,
    State,
    apply_response,
)
from pybernetes.services.nodeagent.volumes.pod_certificates import PodCertificates
from pybernetes.testing.pod_signer import Signer
from tests.support.builders import pod_tree
from tests.support.objects import FakeObjects

SOURCE = {"signerName": "a.io/b", "keyType": "ED25519", "maxExpirationSeconds": 3600}
VOLUME = {"name": "tls", "projected": {"sources": [{"podCertificate": SOURCE}]}}
POD = msgspec.convert(pod_tree("web", uid="u", volumes=[VOLUME]), Pod)


class Bench:
    """One pod on a node, and a signer that answers when it is told to."""

    def __init__(self, client, tasks):
        self.client = client
        self.clock = FakeClock()
        self.changed = asyncio.Event()
        self.signer = Signer("a.io/b", self.clock)
        self.informers = Informers(client, tasks, release=NEWEST)
        self.informers.start()
        self.recorder = EventRecorder(client, component="t", clock=self.clock, ids=SystemIds())
        self.node = PodCertificates(
            client, self.informers, self.recorder, self.clock, "n", lambda _: self.changed.set()
        )

    async def sync(self):
        (content,) = (await self.node.of(POD)).values()
        await self.informers.wait_synced()
        return content

    async def pending(self):
        listed = await self.client.list(PodCertificateRequest)
        return [each for each in listed.items if not each.status.conditions]

    async def answer(self, status=None):
        for each in await self.pending():
            self.changed.clear()
            patch = {"status": status or self.signer.answer(each)}
            name = each.metadata.name
            await self.client.patch(
                PodCertificateRequest, name, patch, "default", subresource="status"
            )
            await self.changed.wait()

    async def events(self):
        await self.recorder.flushed()
        return [(each.reason, each.count) for each in (await self.client.list(Event)).items]


@pytest.fixture
async def bench():
    async with FakeObjects() as fake, dial(fake.target, None) as channel:
        fake.put(Node, {"metadata": {"name": "n"}})
        fake.put(ServiceAccount, {"metadata": {"name": "default", "namespace": "default"}})
        bench = Bench(ObjectsClient(channel, field_manager="test"), asyncio.get_running_loop())
        recording = asyncio.create_task(bench.recorder.run())
        yield bench
        recording.cancel()
        bench.informers.stop()


@pytest.mark.core
@pytest.mark.parametrize("seed", range(3))
async def test_pod_always_has_a_valid_certificate_with_its_key(bench, seed):
    rng = random.Random(seed)
    serials = set()
    assert await bench.sync() == "credential bundle is not issued yet"
    await bench.answer()
    end = bench.clock.now() + timedelta(hours=3)
    while (now := bench.clock.now()) < end:
        content = await bench.sync()
        certificate = x509.load_pem_x509_certificate(content.chain)
        assert key_of(certificate, content.key)
        assert certificate.not_valid_before_utc <= now < certificate.not_valid_after_utc
        serials.add(certificate.serial_number)
        assert len(await bench.pending()) <= 1
        if rng.random() < 0.7:  # the signer is slow at times
            await bench.answer()
        bench.clock.advance(rng.uniform(1, 120))
    assert 6 <= len(serials) <= 7
    assert await bench.events() == []


async def test_certificate_stays_without_a_signer_and_is_reported_once(bench):
    await bench.sync()
    await bench.answer()
    first = await bench.sync()
    overdue = ("CertificateOverdueForRefresh", 1)
    expired = ("CertificateExpired", 1)
    for minutes, requests, events in (
        (25, 0, []),
        (1, 1, []),
        (11, 1, [overdue]),
        (20, 1, [overdue, expired]),
        (1, 1, [overdue, expired]),
    ):
        bench.clock.advance(minutes * 60)
        assert await bench.sync() == first
        assert (len(await bench.pending()), {*await bench.events()}) == (requests, {*events})
    await bench.answer()
    assert (await bench.sync()).key != first.key


@pytest.mark.parametrize("verdict", ["Denied", "Failed"])
async def test_refusal_is_permanent(bench, verdict):
    await bench.sync()
    await bench.answer({"conditions": [{"type": verdict, "reason": "No", "message": "never"}]})
    text = f'PodCertificateRequest was permanently {verdict.lower()}: reason="No" message="never"'
    assert [await bench.sync(), await bench.sync()] == [text, text]
    assert (await bench.pending(), await bench.events()) == ([], [(verdict, 1)])


async def test_deleted_request_is_replaced_at_the_next_sync(bench):
    await bench.sync()
    (first,) = await bench.pending()
    await bench.informers.wait_synced()
    deleted = asyncio.Event()
    cache = bench.informers.of(PodCertificateRequest, field_selector="spec.nodeName=n")
    cache.add_handler(lambda old, new: new is None and deleted.set())
    await bench.client.delete(PodCertificateRequest, first.metadata.name, "default")
    await deleted.wait()
    assert not bench.changed.is_set()
    await bench.sync()
    (second,) = await bench.pending()
    assert second.spec.stub_pkcs10_request != first.spec.stub_pkcs10_request


def test_request_that_the_cache_has_not_reached_is_not_deleted():
    state = State(pending=Pending("req-a", 7, b"key"))
    assert [apply_response(state, None, each)[0] for each in (6, 7)] == [state, State()]


async def test_failed_request_is_the_error_of_the_volume(bench):
    await bench.client.delete(ServiceAccount, "default", "default")
    assert (await bench.sync()).startswith("while creating initial PodCertificateRequest: ")
