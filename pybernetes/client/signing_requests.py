"""Requests a certificate through a CertificateSigningRequest (CSR)."""

import asyncio
import base64
from contextlib import aclosing, suppress
from typing import Final

from pybernetes.api.certificates_v1 import CertificateSigningRequest
from pybernetes.machinery.errors import AlreadyExists, Gone
from pybernetes.machinery.resource import Json

from .objects import ObjectsClient

WAIT_S: Final = 900.0
"""How long to wait for approval before a new request. Source: client-go certificateWaitTimeout."""


class Refused(Exception):
    """The CSR was denied or failed permanently; the message gives the reason."""


class ByClient:
    """Requests certificates using an existing client certificate."""

    def __init__(self, client: ObjectsClient) -> None:
        self._client = client

    async def sign(self, tree: Json) -> bytes:
        """Create the CSR, wait until it is signed, and return the certificate (PEM).

        Raises Refused, or TimeoutError after WAIT_S.
        """
        name = tree["metadata"]["name"]
        with suppress(AlreadyExists):  # this client created it before a restart
            await self._client.create(CertificateSigningRequest, tree)
        async with asyncio.timeout(WAIT_S):
            while True:
                csr = await self._client.get(CertificateSigningRequest, name)
                if certificate := answer(csr):
                    return certificate
                with suppress(Gone):  # the resourceVersion is too old to watch: read the CSR again
                    await self._wait_for_change(csr)

    async def _wait_for_change(self, request: CertificateSigningRequest) -> None:
        changes = self._client.watch(
            CertificateSigningRequest,
            resource_version=request.metadata.resource_version,
            field_selector=f"metadata.name={request.metadata.name}",
            bookmarks=False,
        )
        async with aclosing(changes):
            async for _ in changes:
                return


def answer(request: CertificateSigningRequest) -> bytes:
    """Return a CSR's certificate (PEM), or b"" while it is pending. Raises Refused."""
    for condition in request.status.conditions:
        if condition.type in ("Denied", "Failed") and condition.status != "False":
            raise Refused(f"{request.metadata.name} {condition.type.lower()}: {condition.message}")
    return base64.b64decode(request.status.certificate)
