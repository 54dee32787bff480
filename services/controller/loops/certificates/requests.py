"""The CertificateSigningRequest (CSR) controllers, and the PodCertificateRequest cleaner."""

from datetime import datetime, timedelta

from pybernetes.api.authorization_v1 import SubjectAccessReview
from pybernetes.api.certificates_v1 import CertificateSigningRequest, PodCertificateRequest
from pybernetes.client.kinds import Key, key_of
from pybernetes.component.clock import SystemClock

from ...config import Config
from ...core.actions import Object
from ...core.certificates import approval, cleaning, signing
from ..parts import ControllerContext, Loop, on_change


def csr_approver(context: ControllerContext, config: Config) -> Loop:
    """Auto-approve the CSRs of nodes for their own certificates.

    Kubernetes: `NewCSRApprovingController`.
    """
    requests = context.caches.of(CertificateSigningRequest)

    async def observe(name: str) -> approval.Observed | None:
        csr = requests.get("", name)
        if csr is None or not approval.is_pending(csr):
            return None
        # The CA shows whether the cluster has issued a node's serving certificate before.
        ca_file = config.cluster_signing_cert
        ca_pem = b"" if ca_file is None else ca_file.read_bytes()
        sufficient = approval.sufficient_permissions(csr, ca_pem)
        if not sufficient:
            return None
        granted = [permission for permission in sufficient if await is_authorized(csr, permission)]
        return approval.Observed(
            csr, permission=granted[0] if granted else "", now=context.clock.now()
        )

    async def is_authorized(csr: CertificateSigningRequest, permission: str) -> bool:
        """Check with a SubjectAccessReview whether the requester has a permission.

        Kubernetes: `authorize`.
        """
        requester = csr.spec
        access = {
            "verb": "create",
            "group": CertificateSigningRequest.resource.group,
            "version": "*",
            "resource": CertificateSigningRequest.resource.plural,
            "subresource": permission,
        }
        spec = {
            "user": requester.username,
            "uid": requester.uid,
            "groups": requester.groups,
            "extra": requester.extra,
            "resourceAttributes": access,
        }
        review = await context.client.create(SubjectAccessReview, {"spec": spec})
        return review.status.allowed

    controller = context.controller(
        "certificatesigningrequest-approving",
        observe=observe,
        reconcile=approval.reconcile,
        keys=lambda: [csr.metadata.name for csr in requests.list()],
        needs=(requests,),
    )

    def request_changed(
        old: CertificateSigningRequest | None, new: CertificateSigningRequest | None
    ) -> None:
        if new is not None and approval.is_pending(new):
            controller.queue.add(new.metadata.name)

    requests.add_handler(request_changed)
    return controller


def csr_signer(context: ControllerContext, config: Config) -> Loop:
    """Sign approved CSRs, if a signing CA is configured. Kubernetes: `NewCSRSigningController`."""
    requests = context.caches.of(CertificateSigningRequest)
    cert_file = config.cluster_signing_cert
    key_file = config.cluster_signing_key
    validity = timedelta(seconds=config.cluster_signing_duration_s)

    async def observe(name: str) -> signing.Observed | None:
        csr = requests.get("", name)
        if csr is None or not signing.needs_signing(csr) or cert_file is None or key_file is None:
            return None
        ca = signing.SigningCa(cert_file.read_bytes(), key_file.read_bytes())
        # The certificate's serial number is a new UUID, read as a hexadecimal integer.
        serial = int(context.ids.uid().replace("-", ""), 16)
        # TLS peers check a certificate against the real time, even if a test fakes the cluster's.
        return signing.Observed(
            request=csr, ca=ca, serial=serial, now=SystemClock().now(), validity=validity
        )

    controller = context.controller(
        "certificatesigningrequest-signing",
        observe=observe,
        reconcile=signing.reconcile,
        keys=lambda: [csr.metadata.name for csr in requests.list()],
        needs=(requests,),
    )

    def request_changed(
        old: CertificateSigningRequest | None, new: CertificateSigningRequest | None
    ) -> None:
        if new is not None and signing.needs_signing(new):
            controller.queue.add(new.metadata.name)

    requests.add_handler(request_changed)
    return controller


def csr_cleaner(context: ControllerContext, _: Config) -> Loop:
    """Delete expired CSRs. Kubernetes: `NewCSRCleanerController`."""
    requests = context.caches.of(CertificateSigningRequest)

    async def observe(name: str) -> cleaning.Observed | None:
        csr = requests.get("", name)
        if csr is None:
            return None
        return cleaning.Observed(csr, context.clock.now())

    controller = context.controller(
        "certificatesigningrequest-cleaner",
        observe=observe,
        reconcile=cleaning.reconcile,
        keys=lambda: [csr.metadata.name for csr in requests.list()],
        needs=(requests,),
    )

    def request_changed(
        old: CertificateSigningRequest | None, new: CertificateSigningRequest | None
    ) -> None:
        if new is not None:
            controller.queue.add(new.metadata.name)

    requests.add_handler(request_changed)
    return controller


def pod_request_cleaner(context: ControllerContext, _: Config) -> Loop:
    """Delete old PodCertificateRequests."""
    requests = context.caches.of_resource(PodCertificateRequest.resource)

    async def observe(key: Key) -> tuple[Object, datetime] | None:
        request = requests.get(*key)
        return None if request is None else (request, context.clock.now())

    controller = context.controller(
        "podcertificaterequest-cleaner",
        observe=observe,
        reconcile=lambda observed: cleaning.reconcile_pod_request(*observed),
        keys=lambda: map(key_of, requests.list()),
        needs=(requests,),
    )
    requests.add_handler(on_change(lambda request: controller.queue.add(key_of(request))))
    return controller
