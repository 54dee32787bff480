"""A signer of pod certificates, for tests and as an example. It needs Kubernetes 1.37.

It publishes a new CA as a ClusterTrustBundle, and issues every PodCertificateRequest that names it.
A certificate is for `spiffe://cluster.local/ns/NAMESPACE/sa/SERVICE_ACCOUNT`, and for the DNS name
`SERVICE_ACCOUNT.NAMESPACE.svc`. The CA's key is kept only in memory. The bundles of earlier runs
stay, so that their certificates remain trusted.

Run: python -m pybernetes.testing.pod_signer example.com/signer
"""

import argparse
import asyncio
import base64
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID

from pybernetes.api.certificates_v1 import ClusterTrustBundle, PodCertificateRequest
from pybernetes.client.connect import connect
from pybernetes.client.informer import Informers
from pybernetes.client.kubeconfig import KubeconfigError
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import Clock, SystemClock
from pybernetes.component.workqueue import WorkQueue
from pybernetes.formats.certificates import subject_of
from pybernetes.logs import get_logger
from pybernetes.machinery import timestamps
from pybernetes.machinery.errors import ApiError, NotFound
from pybernetes.machinery.releases import NEWEST
from pybernetes.machinery.resource import Json

CA_LIFETIME: Final = timedelta(days=3650)
BACKDATED: Final = timedelta(minutes=4)
"""How far notBefore is in the past, for clock skew. The API server accepts under five minutes."""
REFRESH_MARGIN: Final = timedelta(minutes=10)
"""The least time that the API server accepts between beginRefreshAt and notBefore or notAfter."""
LIFETIME_MAX_S: Final = 24 * 3600

log = get_logger("pod-signer")


class Signer:
    """A CA that answers the PodCertificateRequests of one signer name."""

    def __init__(self, name: str, clock: Clock, *, refresh_early: bool = False) -> None:
        """Create a CA.

        Its certificates are due for refresh halfway through their lifetime. With `refresh_early`
        they are due six minutes after they are issued, which is REFRESH_MARGIN minus BACKDATED.
        """
        self.name = name
        self._clock = clock
        self._refresh_early = refresh_early
        self._ca_key = ec.generate_private_key(ec.SECP256R1())
        self._ca_id = f"{x509.random_serial_number():040x}"[-8:]  # eight random hex digits
        self._ca_subject = subject_of(f"sample CA {self._ca_id}")
        key = self._ca_key.public_key()
        start = self._not_before()
        self._ca_pem = self._sign(
            self._builder(self._ca_subject, key, start, CA_LIFETIME, is_ca=True)
        )

    def bundle(self) -> Json:
        """Return the ClusterTrustBundle of the CA."""
        return {
            "metadata": {"name": f"{self.name.replace('/', ':')}:{self._ca_id}"},
            "spec": {"signerName": self.name, "trustBundle": self._ca_pem},
        }

    def answer(self, request: PodCertificateRequest) -> Json:
        """Return a request's status. The API server has checked the identity that it claims."""
        spec = request.spec
        namespace = request.metadata.namespace
        if spec.unverified_user_annotations:  # a signer should deny what it does not understand
            return self._status("Denied", "InvalidUnverifiedUserAnnotations", "none are supported")
        key = x509.load_der_x509_csr(base64.b64decode(spec.stub_pkcs10_request)).public_key()
        start = self._not_before()
        account = spec.service_account_name
        lifetime = timedelta(seconds=min(spec.max_expiration_seconds or 0, LIFETIME_MAX_S))
        alternative_names = (
            x509.UniformResourceIdentifier(f"spiffe://cluster.local/ns/{namespace}/sa/{account}"),
            x509.DNSName(f"{account}.{namespace}.svc"),
        )
        purposes = (ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH)
        builder = (
            self._builder(subject_of(spec.pod_name), key, start, lifetime, is_ca=False)
            .add_extension(x509.SubjectAlternativeName(alternative_names), critical=False)
            .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        )
        refresh_at = start + (REFRESH_MARGIN if self._refresh_early else lifetime / 2)
        return self._status("Issued", "Issued", "signed by the sample signer") | {
            "certificateChain": self._sign(builder),
            "notBefore": timestamps.format(start),
            "beginRefreshAt": timestamps.format(refresh_at),
            "notAfter": timestamps.format(start + lifetime),
        }

    async def run(self, client: ObjectsClient) -> None:
        """Publish the CA, then answer requests until cancelled. Raises ApiError at the start."""
        await client.list(PodCertificateRequest, "default")  # NotFound if they are not served
        await client.create(ClusterTrustBundle, self.bundle())
        queue: WorkQueue[tuple[str, str]] = WorkQueue()
        async with asyncio.TaskGroup() as tasks:
            informers = Informers(client, tasks, release=NEWEST)
            cache = informers.of(
                PodCertificateRequest, field_selector=f"spec.signerName={self.name}"
            )

            def on_request(_old: object, new: PodCertificateRequest | None) -> None:
                if new is not None:
                    queue.add((new.metadata.namespace, new.metadata.name))

            cache.add_handler(on_request)
            informers.start()
            while True:
                key = await queue.get()
                try:
                    request = cache.get(*key)
                    if request and not request.status.conditions:
                        await self._write_status(client, request)
                    queue.forget(key)
                except ApiError as error:
                    log.warning("request not answered", request="/".join(key), why=error.message)
                    queue.retry(key, error)
                finally:
                    queue.done(key)

    async def _write_status(self, client: ObjectsClient, request: PodCertificateRequest) -> None:
        meta = request.metadata
        status = self.answer(request)
        patch = {"metadata": {"resourceVersion": meta.resource_version}, "status": status}
        with suppress(NotFound):
            await client.patch(
                PodCertificateRequest, meta.name, patch, meta.namespace, subresource="status"
            )
            verdict = status["conditions"][0]["type"]
            log.info(
                verdict, namespace=meta.namespace, request=meta.name, pod=request.spec.pod_name
            )

    def _not_before(self) -> datetime:
        return self._clock.now().replace(microsecond=0) - BACKDATED

    def _status(self, type_: str, reason: str, message: str) -> Json:
        condition = {"type": type_, "status": "True", "reason": reason, "message": message}
        now = timestamps.format(self._clock.now())
        return {"conditions": [{**condition, "lastTransitionTime": now}]}

    def _builder(
        self,
        subject: x509.Name,
        key: CertificatePublicKeyTypes,
        start: datetime,
        lifetime: timedelta,
        *,
        is_ca: bool,
    ) -> x509.CertificateBuilder:
        """Begin a certificate, with the extensions that strict verifiers require."""
        usage = x509.KeyUsage(
            digital_signature=not is_ca,
            content_commitment=False,
            key_encipherment=False,
            data_encipherment=False,
            key_agreement=False,
            key_cert_sign=is_ca,
            crl_sign=False,
            encipher_only=False,
            decipher_only=False,
        )
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._ca_key.public_key())
        serial = x509.random_serial_number()
        return (
            x509.CertificateBuilder(
                issuer_name=self._ca_subject,
                subject_name=subject,
                public_key=key,
                serial_number=serial,
                not_valid_before=start,
                not_valid_after=start + lifetime,
            )
            .add_extension(x509.BasicConstraints(ca=is_ca, path_length=None), critical=True)
            .add_extension(usage, critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
            .add_extension(issuer, critical=False)
        )

    def _sign(self, builder: x509.CertificateBuilder) -> str:
        certificate = builder.sign(self._ca_key, hashes.SHA256())
        return certificate.public_bytes(serialization.Encoding.PEM).decode()


async def main() -> None:
    """Sign for the cluster of the current kubeconfig."""
    parser = argparse.ArgumentParser(
        "python -m pybernetes.testing.pod_signer", description="Sign pod certificates."
    )
    parser.add_argument("name", help="the signerName, such as example.com/signer")
    parser.add_argument(
        "--refresh-early", action="store_true", help="have certificates refreshed after 6 minutes"
    )
    arguments = parser.parse_args()
    signer = Signer(arguments.name, SystemClock(), refresh_early=arguments.refresh_early)
    try:
        async with connect(field_manager="pod-signer") as client:
            await signer.run(client)
    except NotFound as error:
        raise SystemExit(
            "the cluster needs --kubernetes-version 1.37, with its gates on"
        ) from error
    except (ApiError, KubeconfigError) as error:
        raise SystemExit(f"cannot start signing: {error}") from error


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        asyncio.run(main())
