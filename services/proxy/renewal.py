"""Renews the proxy's certificate on a machine that has joined a cluster.

The certificate is kept in two places: the proxy's TLS files and its kubeconfig.
"""

import asyncio
import base64
import ipaddress
import secrets
import ssl
from pathlib import Path
from typing import Final, NamedTuple

from pybernetes.client import kubeconfig as kubeconfigs
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.signing_requests import ByClient, Refused
from pybernetes.component.clock import Clock
from pybernetes.component.tls import TlsFiles
from pybernetes.contracts import signers
from pybernetes.formats.x509 import names_of, validity_of
from pybernetes.linux.files import replace_file
from pybernetes.logs import get_logger
from pybernetes.machinery import timestamps
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json

RENEWED_AT: Final = 0.6
"""The fraction of a certificate's lifetime after which it is renewed."""
CHECK_MAX_S: Final = 60.0
CHECKS_PER_LIFETIME: Final = 30

log = get_logger("renewal")


class _KeyPair(NamedTuple):
    """A certificate chain and its private key, in PEM."""

    certificate: bytes
    key: bytes


async def renew(kubeconfig: Path, files: TlsFiles, client: ObjectsClient, clock: Clock) -> None:
    """Keep the certificate in `files` and in the kubeconfig valid, until cancelled."""
    newest = _KeyPair(files.cert.read_bytes(), files.key.read_bytes())
    # Each copy is tracked separately, so that a failed write is retried in the next round.
    in_files = newest
    in_kubeconfig = newest
    while True:
        # The proxy's own certificate is the first of the chain.
        leaf = newest.certificate.decode().partition(ssl.PEM_FOOTER)[0] + ssl.PEM_FOOTER
        der = ssl.PEM_cert_to_DER_cert(leaf)
        user = names_of(der).common_name
        not_before, not_after = validity_of(der)
        if not user.startswith(signers.PROXY_USER):
            log.warning(
                "this certificate cannot be renewed; get a renewable one with `pybernetes token`",
                expires=timestamps.format(not_after),
            )
            return
        try:
            if clock.now() >= not_before + (not_after - not_before) * RENEWED_AT:
                request, key = _create_signing_request(user)
                newest = _KeyPair(await ByClient(client).sign(request), key)
            # no await in between, so connections never see a mismatched certificate and key
            if newest != in_files:
                replace_file(files.key, newest.key)
                replace_file(files.cert, newest.certificate)
                in_files = newest
            if newest != in_kubeconfig:
                kubeconfigs.replace_certificate(kubeconfig, kubeconfigs.PROXY, *newest)
                in_kubeconfig = newest
                log.info("certificate renewed", user=user)
        except (ApiError, Refused, OSError, kubeconfigs.KubeconfigError) as error:
            reason = str(error) or "the request was not approved"  # a TimeoutError has no text
            log.error(
                "cannot renew the certificate", error=reason, expires=timestamps.format(not_after)
            )
        await asyncio.sleep(
            min(CHECK_MAX_S, (not_after - not_before).total_seconds() / CHECKS_PER_LIFETIME)
        )


def _create_signing_request(user: str) -> tuple[Json, bytes]:
    """Return a CertificateSigningRequest and its new key (PEM)."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    key = ec.generate_private_key(ec.SECP256R1())
    pem = serialization.Encoding.PEM
    address, host = signers.PROXY_HOSTS  # 127.0.0.1 and localhost
    names = [x509.IPAddress(ipaddress.ip_address(address)), x509.DNSName(host)]
    request = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, user)]))
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .sign(key, hashes.SHA256())
    )
    spec = {
        "request": base64.b64encode(request.public_bytes(pem)).decode(),
        "signerName": signers.PROXY_SIGNER,
        "usages": list(signers.PROXY_USAGES),
    }
    signing_request = {"metadata": {"name": f"proxy-csr-{secrets.token_hex(10)}"}, "spec": spec}
    no_encryption = serialization.NoEncryption()
    return signing_request, key.private_bytes(pem, serialization.PrivateFormat.PKCS8, no_encryption)
