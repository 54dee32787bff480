"""Keeps the last log lines of a pod that caused an automatic rollback, which deletes that pod.

The lines are stored in an annotation of the workload, which more users may read than the pod's log.
So they are *sealed*: encrypted for that one pod. A client reads them by passing the sealed text to
the pod's log subresource, which needs `get` on pods/log.
"""

import asyncio
import base64
import hmac
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import orjson
from msgspec.structs import replace

from pybernetes.contracts import auto_rollback
from pybernetes.machinery.errors import ApiError, BadRequest
from pybernetes.machinery.resource import Json
from pybernetes.rpc.node import v1_pb2 as pb

from ..auth.signing import Signer
from ..core import trees
from .agents import Nodes

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

LINES: Final = 10
READ_BYTES_MAX: Final = 256 << 10
KEPT_BYTES_MAX: Final = 2 << 10
"""How much of a log's end is kept. The sealed log must fit into a URL."""
TIMEOUT_S: Final = 5.0
"""A node that does not respond delays a rollback by this long."""
NONCE_BYTES: Final = 12


class SealedLogs:
    """Seals and opens logs.

    The key is derived from the service account signing key, which all API servers share.
    """

    def __init__(self, nodes: Nodes, signer: Signer) -> None:
        self._nodes = nodes
        self._signer = signer

    async def add_to_patch(self, patch: bytes, get_pod: Callable[[str], Awaitable[bytes]]) -> bytes:
        """Add the failed container's sealed log to the merge patch of a rollback.

        Returns the patch unchanged if it records no such failure, or if the log cannot be read.
        """
        with suppress(orjson.JSONDecodeError, ApiError, TimeoutError):
            tree = orjson.loads(patch)
            annotations = trees.annotations_of(tree)
            state = auto_rollback.state_of(annotations)
            if state.last is not None and state.last.failure.container:
                async with asyncio.timeout(TIMEOUT_S):
                    pod = orjson.loads(await get_pod(state.last.failure.pod))
                    log = await self._tail(pod, state.last.failure.container)
                sealed = self.seal(trees.namespace_of(pod), trees.name_of(pod), log)
                last = replace(state.last, log=sealed)
                annotations[auto_rollback.STATE] = replace(state, last=last).encode()
                return orjson.dumps(tree)
        return patch

    def seal(self, namespace: str, pod: str, log: bytes) -> str:
        """Encrypt a log so that it can be opened only under this pod's name."""
        nonce = os.urandom(NONCE_BYTES)
        sealed = self._cipher().encrypt(nonce, log, f"{namespace}/{pod}".encode())
        return base64.urlsafe_b64encode(nonce + sealed).decode()

    def open(self, namespace: str, pod: str, sealed: str) -> bytes:
        """Return a log that was sealed for this pod. Raises BadRequest."""
        from cryptography.exceptions import InvalidTag

        try:
            raw = base64.urlsafe_b64decode(sealed)
            nonce = raw[:NONCE_BYTES]
            rest = raw[NONCE_BYTES:]
            return self._cipher().decrypt(nonce, rest, f"{namespace}/{pod}".encode())
        except ValueError, InvalidTag:
            text = f'the sealed log is not of pod "{pod}", or the cluster\'s keys were rotated'
            raise BadRequest(text) from None

    async def _tail(self, pod: Json, container: str) -> bytes:
        ref = pb.ContainerRef(
            namespace=trees.namespace_of(pod),
            pod=trees.name_of(pod),
            container=container,
            pod_uid=trees.text_at(pod, "metadata.uid"),
        )
        request = pb.LogsRequest(container=ref, tail_lines=LINES, limit_bytes=READ_BYTES_MAX)
        async with self._nodes.agent(trees.text_at(pod, "spec.nodeName")) as agent:
            chunks = [chunk.data async for chunk in agent.Logs(request, timeout=TIMEOUT_S)]
        return b"".join(chunks)[-KEPT_BYTES_MAX:]

    def _cipher(self) -> "AESGCM":
        from cryptography.hazmat.primitives import serialization
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM

        secret = self._signer.keys().private.private_bytes(
            serialization.Encoding.DER,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
        return AESGCM(hmac.digest(secret, b"pybernetes sealed logs", "sha256"))
