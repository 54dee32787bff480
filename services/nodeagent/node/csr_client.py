"""The interface for submitting a node's CertificateSigningRequests (CSRs), and a REST client.

That client is for a node that has only a bootstrap token. Other nodes submit theirs over gRPC.
"""

import asyncio
from typing import Final, Protocol

import msgspec
import orjson

from pybernetes.api.certificates_v1 import CertificateSigningRequest
from pybernetes.client.kubeconfig import TokenAccess
from pybernetes.client.signing_requests import WAIT_S, answer
from pybernetes.component.trust import client_context
from pybernetes.machinery.errors import Unavailable, from_status
from pybernetes.machinery.resource import Json

CSR_PATH: Final = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
CONFLICT: Final = 409


class CsrClient(Protocol):
    """Submits CertificateSigningRequests."""

    async def sign(self, tree: Json) -> bytes:
        """Submit a CertificateSigningRequest and wait for its certificate (PEM).

        Raises Refused if it is denied, ApiError if the request fails, and TimeoutError if it stays
        pending.
        """
        ...


class BootstrapTokenClient:
    """A CSR client that authenticates with a bootstrap token."""

    def __init__(self, access: TokenAccess) -> None:
        self._access = access

    async def sign(self, tree: Json) -> bytes:
        """Create the CSR and watch it."""
        import aiohttp  # slow to import, and needed only once per node

        headers = {"Authorization": f"Bearer {self._access.token}"}
        context = client_context(ca_file=self._access.ca)
        name = tree["metadata"]["name"]
        query = {"watch": "true", "fieldSelector": f"metadata.name={name}"}
        try:
            async with (
                asyncio.timeout(WAIT_S),
                aiohttp.ClientSession(
                    self._access.server,
                    headers=headers,
                    connector=aiohttp.TCPConnector(ssl=context),
                    timeout=aiohttp.ClientTimeout(total=None),
                ) as session,
            ):
                async with session.post(CSR_PATH, json=tree) as created:
                    # A conflict means that the CSR exists already, so it only needs to be watched.
                    if not created.ok and created.status != CONFLICT:
                        raise from_status(orjson.loads(await created.read()))
                while True:
                    async with session.get(CSR_PATH, params=query) as changes:
                        if not changes.ok:
                            raise from_status(orjson.loads(await changes.read()))
                        async for line in changes.content:
                            # `answer` is empty while the CSR is pending, and raises if it is
                            # denied.
                            if certificate := answer(_parse_watch_event(line)):
                                return certificate
        except aiohttp.ClientError as error:
            raise Unavailable(f"{self._access.server}: {error}") from error


def _parse_watch_event(line: bytes) -> CertificateSigningRequest:
    event = orjson.loads(line)
    if event["type"] == "ERROR":
        raise from_status(event["object"])
    return msgspec.convert(event["object"], CertificateSigningRequest)
