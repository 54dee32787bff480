"""The proxy does not connect to the API server's own host."""

import pytest

from pybernetes.machinery.errors import BadRequest
from pybernetes.services.apiserver.backends.direct import connect_checked
from pybernetes.testing.ports import free_port


@pytest.mark.parametrize("host", ["127.0.0.1", "::ffff:127.0.0.1", "0.0.0.0", "::", "localhost"])
async def test_no_form_of_the_local_address_is_dialed(host):
    with pytest.raises(BadRequest, match="address not allowed"):
        async with connect_checked(host, free_port()):
            pass
