"""A resource's name means its preferred version, in whatever order the server lists them."""

from itertools import permutations

import pytest

from pybernetes.client.objects import ObjectsClient
from pybernetes.client.resources import Resources
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery.resource import Resource
from tests.support.objects import FakeObjects


@pytest.mark.parametrize("versions", [*permutations(("v2beta1", "v1", "v1alpha1"))])
async def test_a_name_without_a_version_means_the_preferred_one(versions):
    served = {each: Resource("example.com", each, "Widget", "widgets", True) for each in versions}
    async with (
        FakeObjects(resources=[*served.values()]) as fake,
        dial(fake.target, None) as channel,
    ):
        client = ObjectsClient(channel, field_manager="test")
        assert [each.resource for each in await client.preferred_resources()] == [served["v1"]]
        resources = Resources(client)
        assert await resources.resolve("widget") == served["v1"]
        assert await resources.resolve("widgets.example.com") == served["v1"]
        assert await resources.resolve("widgets.v2beta1.example.com") == served["v2beta1"]
        assert await resources.resolve("Widget", "example.com/v1alpha1") == served["v1alpha1"]
