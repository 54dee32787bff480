"""A valid example of every kind is accepted and has a table row."""

import pytest

from pybernetes.schema import scheme
from pybernetes.schema.scheme import ResourceType
from pybernetes.services.apiserver.core import strategies, table
from tests.support.api_fuzz.templates import template
from tests.support.writes import NOW

from .conftest import Validator

OVERRIDES = {
    "apiextensions.v1.CustomResourceDefinition": {"metadata.name": "things.a.b"},
    "apiregistration.v1.APIService": {"metadata.name": "v1.a.b"},
    "networking.v1.IPAddress": {"metadata.name": "192.0.2.9"},
    "core.v1.Event": {"metadata.name": "x", "involvedObject.namespace": "default"},
}
"""The changes that make an example valid for its name and namespace."""

STORED = [served for served in scheme.load().resources() if template(served.type) is not None]


@pytest.mark.parametrize("served", STORED, ids=lambda served: served.type.name)
def test_valid_example_is_accepted_and_printed(validator: Validator, served: ResourceType) -> None:
    changes = OVERRIDES.get(served.type.name, {"metadata.name": "x"})
    created = validator.create(template(served.type), changes)
    strategy = strategies.for_resource(served.resource.group, served.resource.plural)
    cells = table.row(created, strategy, NOW, include="None")["cells"]
    assert created["metadata"]["name"] in cells
