"""Validation of PEM certificates, certificate requests and signer names.

Source: Kubernetes pkg/apis/certificates/validation/validation.go. Differs: errors within a PEM
block are less detailed than those of Go's parser.
"""

from collections.abc import Mapping
from typing import Final

from pybernetes.formats import pem_blocks
from pybernetes.formats.certificates import subject_in
from pybernetes.machinery import names

from .. import trees
from . import checks
from .checks import Causes

REQUEST: Final = "CERTIFICATE REQUEST"
CERTIFICATE: Final = "CERTIFICATE"
SIGNER_BYTES_MAX: Final = 571
"""The longest signer name: room for `<domain>/<namespace>.<name>`, 253 + 1 + 63 + 1 + 253."""
USER_ANNOTATIONS_BYTES_MAX: Final = 256 * 1024


def request_fault(pem: bytes) -> str:
    """Return the error in a PEM CSR, or "" if it is well-formed and correctly signed."""
    from cryptography import x509

    block = next(pem_blocks.blocks(pem.decode("latin-1")), None)
    if block is None or block.type != REQUEST:
        return f"PEM block type must be {REQUEST}"
    # Parse the whole text and not only `block`, because the signer and admission do so too.
    try:
        is_signed = x509.load_pem_x509_csr(pem).is_signature_valid
    except ValueError, x509.InvalidVersion:
        return "x509: malformed certificate request"
    return "" if is_signed else "x509: signature verification failure"


def chain_fault(pem: bytes) -> str:
    """Return the error in a PEM certificate chain, or "" if it is valid or empty."""
    blocks = list(pem_blocks.blocks(pem.decode("latin-1")))
    for block in blocks:
        if block.type != CERTIFICATE:
            return f'only {CERTIFICATE} PEM blocks are allowed, found "{block.type}"'
        if block.has_headers:
            return "no PEM block headers are permitted"
        if block.certificate() is None:
            return "x509: malformed certificate"
    return f"must contain at least one {CERTIFICATE} PEM block" if pem and not blocks else ""


def subject_values(pem: bytes, attribute: str) -> list[str]:
    """Return the values of a subject attribute, such as O or CN, of an already validated CSR."""
    from cryptography import x509

    subject = subject_in(x509.load_pem_x509_csr(pem))
    return [str(part.value) for part in subject if part.rfc4514_attribute_name == attribute]


def signer_name(field: str, name: str) -> Causes:
    """Require a signer name, such as `example.com/signer`."""
    if not name:
        yield checks.required(field)
        return
    domain, _, path = name.partition("/")
    if name.count("/") != 1:
        yield checks.invalid(
            field,
            name,
            "must be a fully qualified domain and path of the form 'example.com/signer-name'",
        )
        return
    yield from checks.at_most_bytes(field, domain, names.DNS1123_SUBDOMAIN_LENGTH_MAX)
    yield from _validate_dns_labels(field, domain, names.dns1123_label_errors)
    if "." not in domain:
        detail = "should be a domain with at least two segments separated by dots"
        yield checks.invalid(field, domain, detail)
    yield from _validate_dns_labels(field, path, names.dns1123_subdomain_errors)
    yield from checks.at_most_bytes(field, name, SIGNER_BYTES_MAX)


def lifetime_s_max(signer: str) -> int:
    """Return the longest lifetime of a pod certificate; less for a signer of kubernetes.io."""
    domain = signer.partition("/")[0]
    is_built_in = domain == "kubernetes.io" or domain.endswith(".kubernetes.io")
    days = 1 if is_built_in else 91
    return days * 24 * 3600


def bundle_name(signer: str) -> checks.NameRule:
    """Return the name rule for a signer's ClusterTrustBundles, or for those without one."""
    prefix = f"{signer.replace('/', ':')}:" if signer else ""

    def rule(name: str) -> names.Messages:
        if not signer and ":" in name:
            return ('ClusterTrustBundle without signer name must not have ":" in its name',)
        if not name.startswith(prefix):
            subject = f"ClusterTrustBundle for signerName {signer}"
            return (f"{subject} must be named with prefix {prefix}",)
        return names.dns1123_subdomain_errors(name.removeprefix(prefix))

    return rule


def user_annotations(field: str, annotations: Mapping[str, str]) -> Causes:
    """Validate the annotations that a pod passes to a signer: their keys need a domain."""
    for key in map(str.lower, annotations):
        if errors := checks.required_name(field, key, names.qualified_name_errors):
            yield from errors
        elif "/" not in key:
            detail = 'must be a domain-prefixed key (such as "acme.io/foo")'
            yield checks.invalid(field, key, detail)
    if trees.bytes_of(annotations) > USER_ANNOTATIONS_BYTES_MAX:
        yield checks.too_long(field, USER_ANNOTATIONS_BYTES_MAX)


def _validate_dns_labels(field: str, name: str, rule: checks.NameRule) -> Causes:
    """Validate each dot-separated label, stopping at the first invalid one."""
    for label in name.split("."):
        if messages := rule(label):
            for message in messages:
                yield checks.invalid(field, name, f'validating label "{label}": {message}')
            return
