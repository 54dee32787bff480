"""Parses CSRs, and checks whether their signer may issue what they request.

Source: Kubernetes pkg/apis/certificates/helpers.go, pkg/controller/certificates/signer/signer.go.
"""

import base64
from collections.abc import Sequence
from typing import TYPE_CHECKING

from pybernetes.api.certificates_v1 import (
    CertificateSigningRequest,
    CertificateSigningRequestCondition,
)
from pybernetes.contracts import signers
from pybernetes.formats.certificates import subject_in
from pybernetes.machinery import well_known
from pybernetes.primitives.dataclass import dataclass

if TYPE_CHECKING:
    from cryptography import x509
    from cryptography.x509 import CertificateSigningRequest as X509Request
    from cryptography.x509 import SubjectAlternativeName

SIGNERS = (
    well_known.CLIENT_SIGNER,
    well_known.KUBELET_CLIENT_SIGNER,
    well_known.KUBELET_SERVING_SIGNER,
    well_known.LEGACY_SIGNER,
    signers.PROXY_SIGNER,
)
"""The signer names for which the cluster CA signs."""

_NODE_GROUPS = ("system:nodes",)
_NODE_USER_PREFIX = "system:node:"
_OPTIONAL_USAGES = frozenset({"digital signature", "key encipherment"})


@dataclass(frozen=True, slots=True)
class Names:
    """The subject and SANs of a requested certificate."""

    common_name: str
    organizations: tuple[str, ...] = ()
    hosts: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    emails: tuple[str, ...] = ()
    uris: tuple[str, ...] = ()


def parse(request: CertificateSigningRequest) -> "X509Request":
    """Parse spec.request. Raises ValueError, though the API server rejects malformed CSRs."""
    from cryptography import x509

    return x509.load_pem_x509_csr(base64.b64decode(request.spec.request))


def names_of(csr: "X509Request") -> Names:
    """Return the subject and SANs of a CSR."""
    from cryptography import x509
    from cryptography.x509.oid import NameOID

    subject = subject_in(csr)
    common_names = [
        str(attribute.value) for attribute in subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    ]
    organizations = subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
    alternative_names = subject_alt_names(csr) or ()

    def sans_of_kind(kind: type["x509.GeneralName"]) -> tuple[str, ...]:
        return tuple(str(name.value) for name in alternative_names if isinstance(name, kind))

    return Names(
        common_name=common_names[-1] if common_names else "",
        organizations=tuple(str(attribute.value) for attribute in organizations),
        hosts=sans_of_kind(x509.DNSName),
        addresses=sans_of_kind(x509.IPAddress),
        emails=sans_of_kind(x509.RFC822Name),
        uris=sans_of_kind(x509.UniformResourceIdentifier),
    )


def subject_alt_names(csr: "X509Request") -> "SubjectAlternativeName | None":
    """Return the CSR's subjectAltName extension, if it has one."""
    from cryptography import x509

    try:
        return csr.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return None


def validation_error(signer: str, names: Names, usages: Sequence[str]) -> str:
    """Return why the signer rejects these names or usages; empty if they are valid."""
    if signer == well_known.CLIENT_SIGNER:
        return _client_error(usages)
    if signer == well_known.KUBELET_CLIENT_SIGNER:
        return _node_error(names, usages, is_server=False)
    if signer == well_known.KUBELET_SERVING_SIGNER:
        return _node_error(names, usages, is_server=True)
    if signer == signers.PROXY_SIGNER:
        return _proxy_error(names, usages)
    return ""


def condition(
    request: CertificateSigningRequest, type_: str
) -> CertificateSigningRequestCondition | None:
    """Return the CSR's condition of this type, unless its status is False."""
    return next(
        (
            entry
            for entry in request.status.conditions
            if entry.type == type_ and entry.status != "False"
        ),
        None,
    )


def _client_error(usages: Sequence[str]) -> str:
    """Validate the usages of a client certificate. Kubernetes: `validAPIServerClientUsages`."""
    for usage in usages:
        if usage != "client auth" and usage not in _OPTIONAL_USAGES:
            return f"invalid usage for client certificate: {usage}"
    if "client auth" not in usages:
        return "missing required usage for client certificate: client auth"
    return ""


def _proxy_error(names: Names, usages: Sequence[str]) -> str:
    """Validate the CSR of a machine's Service proxy. Kubernetes has no such signer."""
    if not names.common_name.startswith(signers.PROXY_USER) or names.organizations:
        return f"the subject must be a common name that begins with {signers.PROXY_USER}"
    other_hosts = {*names.hosts, *names.addresses} - {*signers.PROXY_HOSTS}
    if names.emails or names.uris or other_hosts:
        return f"subjectAltNames other than {' and '.join(signers.PROXY_HOSTS)} are not allowed"
    if set(usages) != set(signers.PROXY_USAGES):
        return f"usages did not match [{' '.join(signers.PROXY_USAGES)}]"
    return ""


def _node_error(names: Names, usages: Sequence[str], *, is_server: bool) -> str:
    """Validate a kubelet CSR: a serving certificate needs DNS or IP SANs, a client one has none.

    Kubernetes: `isKubeletClient`, `isKubeletServing`.
    """
    if names.organizations != _NODE_GROUPS:
        return "subject organization is not system:nodes"
    if is_server and not names.hosts and not names.addresses:
        return "DNS or IP subjectAltName is required"
    forbidden = {"Email": names.emails, "URI": names.uris}
    if not is_server:
        forbidden = {
            "DNS": names.hosts,
            "Email": names.emails,
            "IP": names.addresses,
            "URI": names.uris,
        }
    for kind, values in forbidden.items():
        if values:
            return f"{kind} subjectAltNames are not allowed"
    required = {"digital signature", "server auth" if is_server else "client auth"}
    if set(usages) - {"key encipherment"} != required:
        return f"usages did not match [{' '.join(sorted({*required, 'key encipherment'}))}]"
    if not names.common_name.startswith(_NODE_USER_PREFIX):
        return "subject common name does not begin with system:node:"
    return ""
