"""Requests and refreshes the certificates of `podCertificate` projections.

There is no timer here. Each sync of a pod checks its certificates: a signer's response triggers a
sync, and a running pod is synced every minute.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cached_property

from pybernetes.api.certificates_v1 import PodCertificateRequest
from pybernetes.api.core_v1 import Node, Pod, PodCertificateProjection, ServiceAccount
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError

from ..core.pods.environment import Credentials, SourceId
from ..core.volumes.pod_certificates import (
    Pending,
    State,
    apply_response,
    check_deadlines,
    new_request,
)
from ..core.volumes.written import projections

log = get_logger("pod-certificates")


class PodCertificates:
    """The certificates of this node's pods."""

    def __init__(
        self,
        client: ObjectsClient,
        informers: Informers,
        recorder: EventRecorder,
        clock: Clock,
        node_name: str,
        on_change: Callable[[str], None],
    ) -> None:
        """`on_change` is called with the UID of a pod whose request is answered."""
        self._client = client
        self._informers = informers
        self._recorder = recorder
        self._clock = clock
        self._node_name = node_name
        self._on_change = on_change
        self._states: dict[str, dict[SourceId, State]] = {}
        """Each projection's issued certificate and pending request.

        The keys are the pod's UID, and then the volume's name with the index of the source in it.
        """

    async def of(self, pod: Pod) -> Mapping[SourceId, Credentials | str]:
        """Create the requests that are due; return each projection's content, or its error."""
        contents: dict[SourceId, Credentials | str] = {}
        for source_id, projection in projections(pod):
            if (source := projection.pod_certificate) is None:
                continue
            states = self._states.setdefault(pod.metadata.uid, {})
            state = self._update_state(pod, states.get(source_id, State()))
            states[source_id] = state
            contents[source_id] = state.content
            if not state.needs_request(self._clock.now()):
                continue
            try:
                states[source_id] = replace(state, pending=await self._create_request(pod, source))
            except ApiError as error:
                log.warning("certificate not requested", pod=pod.metadata.name, why=error.message)
                if state.issued is None:
                    contents[source_id] = (
                        f"while creating initial PodCertificateRequest: {error.message}"
                    )
        return contents

    def forget(self, uid: str) -> None:
        """Drop the certificates and private keys of a removed pod."""
        self._states.pop(uid, None)

    @cached_property
    def _request_cache(self) -> Informer[PodCertificateRequest]:
        selector = f"spec.nodeName={self._node_name}"
        cache = self._informers.of(PodCertificateRequest, field_selector=selector)
        cache.add_handler(self._on_request_event)
        return cache

    def _on_request_event(
        self, old: PodCertificateRequest | None, new: PodCertificateRequest | None
    ) -> None:
        """Wake the pod of a request that its signer has answered.

        A deleted request wakes no pod. The pod would create another at once, and if that were
        deleted too, this would become a busy loop.
        """
        if new is not None and new.status.conditions:
            self._on_change(new.spec.pod_uid)

    def _update_state(self, pod: Pod, state: State) -> State:
        """Return the state after the signer's response, if any, and record warnings as Events."""
        pending_name = state.pending.name if state.pending else ""
        request = self._request_cache.get(pod.metadata.namespace, pending_name)
        state, refusals = apply_response(state, request, self._request_cache.revision)
        state, deadline_warnings = check_deadlines(state, self._clock.now())
        for reason, message in (*refusals, *deadline_warnings):
            self._recorder.event(pod, "Warning", reason, message)
        return state

    async def _create_request(self, pod: Pod, source: PodCertificateProjection) -> Pending:
        namespace = pod.metadata.namespace
        name = pod.spec.service_account_name or "default"
        account = await self._client.get(ServiceAccount, name, namespace)
        node = await self._client.get(Node, self._node_name)
        key, csr = await asyncio.to_thread(new_key, source.key_type)  # seconds for RSA
        tree = new_request(pod, source, account, node, csr)
        meta = (await self._client.create(PodCertificateRequest, tree, namespace)).metadata
        return Pending(meta.name, int(meta.resource_version), key)


def new_key(key_type: str) -> tuple[bytes, bytes]:
    """Return a private key (PKCS#8 PEM), and an empty PKCS#10 request (DER) that it has signed."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
    from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPrivateKeyTypes

    generators: dict[str, Callable[[], CertificateIssuerPrivateKeyTypes]] = {
        "RSA3072": lambda: rsa.generate_private_key(65537, 3072),
        "RSA4096": lambda: rsa.generate_private_key(65537, 4096),
        "ECDSAP256": lambda: ec.generate_private_key(ec.SECP256R1()),
        "ECDSAP384": lambda: ec.generate_private_key(ec.SECP384R1()),
        "ECDSAP521": lambda: ec.generate_private_key(ec.SECP521R1()),
        "ED25519": ed25519.Ed25519PrivateKey.generate,
    }
    key = generators[key_type]()
    builder = x509.CertificateSigningRequestBuilder(subject_name=x509.Name([]))
    csr = builder.sign(key, None if key_type == "ED25519" else hashes.SHA256())
    pem = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return pem, csr.public_bytes(serialization.Encoding.DER)
