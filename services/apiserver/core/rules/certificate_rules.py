"""Validation of PEM certificates and certificate requests.

Source: Kubernetes pkg/apis/certificates/validation/validation.go. Differs: errors within a PEM
block are less detailed than those of Go's parser.
"""

import re
from typing import Final

from pybernetes.formats.certificates import subject_in

REQUEST: Final = "CERTIFICATE REQUEST"
CERTIFICATE: Final = "CERTIFICATE"

_BLOCK: Final = re.compile(rb"-----BEGIN ([^\n-]*)-----\s*\n(.*?\n)-----END \1-----", re.DOTALL)


def request_fault(pem: bytes) -> str:
    """Return the error in a PEM CSR, or "" if it is well-formed and correctly signed."""
    from cryptography import x509

    block = _BLOCK.search(pem)
    if block is None or block[1].decode() != REQUEST:
        return f"PEM block type must be {REQUEST}"
    try:
        is_signed = x509.load_pem_x509_csr(block[0]).is_signature_valid
    except ValueError:
        return "x509: malformed certificate request"
    return "" if is_signed else "x509: signature verification failure"


def chain_fault(pem: bytes) -> str:
    """Return the error in a PEM certificate chain, or "" if it is valid or empty."""
    from cryptography import x509

    if not pem:
        return ""
    blocks = list(_BLOCK.finditer(pem))
    for block in blocks:
        if block[1].decode() != CERTIFICATE:
            block_type = block[1].decode()
            return f'only {CERTIFICATE} PEM blocks are allowed, found "{block_type}"'
        if b":" in block[2]:
            return "no PEM block headers are permitted"
        try:
            x509.load_pem_x509_certificate(block[0])
        except ValueError:
            return "x509: malformed certificate"
    return "" if blocks else f"must contain at least one {CERTIFICATE} PEM block"


def subject_values(pem: bytes, attribute: str) -> list[str]:
    """Return the values of a subject attribute, such as O or CN, of an already validated CSR."""
    from cryptography import x509

    subject = subject_in(x509.load_pem_x509_csr(pem))
    return [str(each.value) for each in subject if each.rfc4514_attribute_name == attribute]
