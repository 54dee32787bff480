import pytest

from pybernetes.api.core_v1 import Endpoints
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.machinery.errors import ApiError
from pybernetes.services.apiserver.admission.loopback_endpoints import LoopbackEndpoints
from pybernetes.services.apiserver.auth.authn import User
from pybernetes.services.apiserver.writing.admission_chain import Attributes

CONTROLLER = "system:serviceaccount:kube-system:{}-controller".format
SHAPES = {
    "endpoints[0].addresses[0]": lambda ip: {"endpoints": [{"addresses": [ip]}]},
    "subsets[0].addresses[0].ip": lambda ip: {"subsets": [{"addresses": [{"ip": ip}]}]},
    "subsets[0].notReadyAddresses[0].ip": lambda ip: {
        "subsets": [{"notReadyAddresses": [{"ip": ip}]}]
    },
}


@pytest.mark.sampled
@pytest.mark.parametrize("field", SHAPES)
@pytest.mark.parametrize(
    ("user", "old", "new", "is_refused"),
    [
        ("dev", None, "10.0.0.1", False),
        ("dev", None, "127.0.0.1", True),
        ("dev", None, "127.32.0.9", True),
        ("dev", None, "::ffff:127.0.0.1", True),
        ("dev", "127.0.0.1", "127.0.0.1", False),
        ("dev", "127.0.0.1", "127.0.0.53", True),
        (CONTROLLER("endpointslice"), None, "127.32.0.9", False),
        (CONTROLLER("endpointslice"), None, "127.0.0.1", True),
        (CONTROLLER("endpoint"), None, "::ffff:127.0.0.1", True),
        (CONTROLLER("endpointslicemirroring"), None, "127.0.0.1", False),
    ],
)
async def test_new_loopback_addresses_are_refused(field, user, old, new, is_refused) -> None:
    shape = SHAPES[field]
    attributes = Attributes(
        user=User(user, ()),
        verb="update" if old else "create",
        resource=(Endpoints if "subsets" in field else EndpointSlice).resource,
        new=shape(new),
        old=old and shape(old),
    )
    causes = []
    try:
        await LoopbackEndpoints().validate(attributes)
    except ApiError as error:
        causes = [each["field"] for each in error.to_status()["details"]["causes"]]
    assert causes == ([field] if is_refused else [])
