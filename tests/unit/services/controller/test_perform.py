"""The Performer, which turns actions into API requests."""

import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.client.events import EventRecorder
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SequentialIds
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery import errors
from pybernetes.services.controller.core.actions import Batch, Create, Delete
from pybernetes.services.controller.perform import Performer
from tests.support.objects import FakeObjects


async def test_batch_stops_after_one_create_in_a_terminating_namespace() -> None:
    causes = [{"reason": "NamespaceTerminating", "message": "it is being terminated"}]
    error = errors.Forbidden("no new content", details={"causes": causes})
    pods = tuple(Create(Pod, {"metadata": {"name": f"pod-{n}"}}) for n in range(100))
    async with FakeObjects() as fake, dial(fake.target, None) as channel:
        fake.fail("Create", error)
        client = ObjectsClient(channel, field_manager="test")
        events = EventRecorder(client, component="test", clock=SystemClock(), ids=SequentialIds())
        await Performer("test", client, events)(Batch(pods), lambda obj, is_deleted: None)
        assert fake.calls == [("Create", "pods", "")]


async def test_a_rejection_in_a_batch_does_not_hide_an_unknown_outcome() -> None:
    async with FakeObjects() as fake, dial(fake.target, None) as channel:
        for name in ("a", "b"):
            fake.put(Pod, {"metadata": {"name": name}})
        batch = Batch(tuple(Delete(pod) for pod in fake.list(Pod)))
        fake.fail("Delete", errors.Forbidden("denied"), errors.Unavailable("connection reset"))
        client = ObjectsClient(channel, field_manager="test")
        events = EventRecorder(client, component="test", clock=SystemClock(), ids=SequentialIds())
        with pytest.raises(errors.Unavailable):
            await Performer("test", client, events)(batch, lambda obj, is_deleted: None)
