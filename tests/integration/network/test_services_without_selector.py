"""Services without a selector, whose Endpoints are managed manually."""

from typing import Any

import pytest

from pybernetes.api.core_v1 import Endpoints
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.pytest import Pyb

SLICES = "kubernetes.io/service-name=classic"


def write(pyb: Pyb, kind: str, name: str, **content: Any) -> None:
    pyb.apply({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **content})


@pytest.mark.pybernetes(nodes=0)
def test_endpoints_are_mirrored_only_while_their_service_exists(pyb: Pyb) -> None:
    subsets = [{"addresses": [{"ip": "10.9.8.7"}], "ports": [{"port": 8080}]}]
    write(pyb, "Endpoints", "alone", subsets=subsets)
    write(pyb, "Endpoints", "classic", subsets=subsets)
    write(pyb, "Service", "classic", spec={"ports": [{"port": 80}]})
    pyb.settle()
    [mirror] = pyb.list(EndpointSlice, SLICES)
    assert mirror.endpoints[0].addresses == ("10.9.8.7",)
    pyb.delete("service", "classic")
    pyb.settle()
    assert pyb.list(EndpointSlice, SLICES) == []
    assert [each.metadata.name for each in pyb.list(Endpoints)] == ["alone"]
