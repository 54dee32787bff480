"""Controllers share one discovery of the API server's resources."""

import asyncio

import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.services.controller.discovery import DiscoveredResources
from tests.support.objects import FakeObjects


async def test_concurrent_lookups_wait_for_discovery_in_flight() -> None:
    async with (
        FakeObjects(resources=[Deployment.resource]) as fake,
        dial(fake.target, None) as channel,
    ):
        client = ObjectsClient(channel, field_manager="test")
        resources = DiscoveredResources(client, lambda resource: pytest.fail(f"{resource}"))
        results = await asyncio.gather(*(resources.of_kind("apps", "Deployment") for _ in range(3)))
    assert results == [Deployment.resource] * 3
