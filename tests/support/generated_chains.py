"""Server certificate chains with named oddities, each with a CA bundle."""

import ssl
from collections.abc import Collection
from datetime import timedelta
from functools import cache
from ipaddress import ip_address
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage

from pybernetes.component.clock import SystemClock
from pybernetes.transport import key_pairs

HOST = "hook.default.svc"
PEM = serialization.Encoding.PEM

HARMLESS = (
    "leaf:issuers-subject",
    "leaf:no-key-ids",
    "leaf:wrong-key-id",
    "leaf:any-usage",
    "leaf:no-usage",
    "leaf:signs-only-certificates",
    "leaf:is-ca",
    "leaf:rsa-1024",
    "leaf:ed25519",
    "leaf:wildcard",
    "leaf:upper-case",
    "leaf:no-subject",
    "ca:no-key-ids",
    "ca:no-key-usage",
    "ca:rsa-1024",
    "ca:ed25519",
    "ca:any-usage",
    "ca:permits-name",
    "bundle:namesake-first",
    "bundle:expired-copy-first",
    "bundle:junk",
    "bundle:issuer",
    "bundle:leaf",
    "sent:reversed",
    "sent:surplus",
    "sent:root",
)
"""Go accepts a chain with any one of these."""
FATAL = (
    "leaf:expired",
    "leaf:future",
    "leaf:forged",
    "leaf:other-name",
    "leaf:only-common-name",
    "leaf:wide-wildcard",
    "leaf:partial-wildcard",
    "leaf:client-usage",
    "leaf:critical",
    "ca:expired",
    "ca:future",
    "ca:not-ca",
    "ca:signs-no-certificates",
    "ca:client-usage",
    "ca:critical",
    "ca:excludes-name",
    "ca:no-constraints",
    "bundle:namesake-only",
)
"""Go refuses a chain with any one of these."""

_NAMES = {
    "wildcard": "*.default.svc",
    "upper-case": HOST.upper(),
    "other-name": "other.default.svc",
    "wide-wildcard": "*.svc",
    "partial-wildcard": "h*.default.svc",
}


def chain(oddities: Collection[str], *, has_intermediate: bool) -> tuple[ssl.SSLContext, bytes]:
    """Return a server's context and its clients' bundle. `ca:` applies to the leaf's issuer."""
    of = {
        part: {each.partition(":")[2] for each in oddities if each.startswith(part)}
        for part in ("leaf", "ca", "bundle", "sent")
    }
    root = _issue("root", set(), None) if has_intermediate else None
    ca = _issue("ca", of["ca"], root)
    leaf, key = _issue("leaf", of["leaf"], ca)
    top = (root or ca)[0]
    sent = [ca[0]] if has_intermediate else []
    sent += [top] * bool(of["sent"] & {"root", "reversed"})
    sent += [_issue("other", set(), None)[0]] * ("surplus" in of["sent"])
    if "reversed" in of["sent"]:
        sent.reverse()
    bundle = [leaf if "leaf" in of["bundle"] else ca[0] if "issuer" in of["bundle"] else top]
    top_name = "root" if has_intermediate else "ca"
    if "expired-copy-first" in of["bundle"]:
        bundle.insert(0, _issue(top_name, {"expired"}, None)[0])
    if of["bundle"] & {"namesake-first", "namesake-only"}:
        namesake = _issue(top_name, {"other-key", "no-key-ids"}, None)[0]
        bundle = [namesake] if "namesake-only" in of["bundle"] else [namesake, *bundle]
    junk = "# Zürich\n-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n".encode()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    private = key.private_bytes(
        PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    key_pairs.load(context, (_pem([leaf, *sent]), private))
    return context, junk * ("junk" in of["bundle"]) + _pem(bundle)


def _pem(certificates: list[x509.Certificate]) -> bytes:
    return b"".join(each.public_bytes(PEM) for each in certificates)


@cache
def _key(owner: str, kind: str = "") -> Any:
    if kind == "rsa-1024":
        return rsa.generate_private_key(65537, 1024)
    return ed25519.Ed25519PrivateKey.generate() if kind else ec.generate_private_key(ec.SECP256R1())


def _issue(name: str, odd: set[str], issuer: Any) -> tuple[x509.Certificate, Any]:
    """Return a certificate and its key; `issuer` is another such pair, or None for a root."""
    kind = min(odd & {"rsa-1024", "ed25519"}, default="")
    key = _key("stranger" if "other-key" in odd else name, kind)
    subject = x509.Name.from_rfc4514_string(f"CN={HOST if name == 'leaf' else name}")
    issuer_name, signer = (issuer[0].subject, issuer[1]) if issuer else (subject, key)
    if "no-subject" in odd:
        subject = x509.Name([])
    start = SystemClock().now() + timedelta(days=-3 * ("expired" in odd) + 3 * ("future" in odd))
    builder = x509.CertificateBuilder(
        issuer_name=issuer_name,
        subject_name=issuer_name if "issuers-subject" in odd else subject,
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=start.replace(tzinfo=None) - timedelta(days=1),
        not_valid_after=start.replace(tzinfo=None) + timedelta(days=1),
    )
    for extension in _extensions(odd, is_leaf=name == "leaf"):
        builder = builder.add_extension(extension, critical=True)
    if not odd & {"no-key-ids", "issuers-subject"}:
        named = _key("stranger") if "wrong-key-id" in odd else signer
        for extension in (
            x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(named.public_key()),
        ):
            builder = builder.add_extension(extension, critical=False)
    signer = _key("forger") if "forged" in odd else signer
    digest = None if isinstance(signer, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return builder.sign(signer, digest), key


def _extensions(odd: set[str], *, is_leaf: bool) -> list[Any]:
    is_ca = "is-ca" in odd if is_leaf else "not-ca" not in odd
    extensions: list[Any] = [] if "no-constraints" in odd else [x509.BasicConstraints(is_ca, None)]
    if "no-key-usage" not in odd:
        only_certificates = "signs-only-certificates" in odd
        certificates = only_certificates if is_leaf else "signs-no-certificates" not in odd
        usages = (not only_certificates, *[False] * 4, certificates, *[False] * 3)
        extensions.append(x509.KeyUsage(*usages))
    if "client-usage" in odd:
        extensions.append(x509.ExtendedKeyUsage([Usage.CLIENT_AUTH]))
    elif "any-usage" in odd:
        extensions.append(x509.ExtendedKeyUsage([Usage.ANY_EXTENDED_KEY_USAGE]))
    elif is_leaf and "no-usage" not in odd:
        extensions.append(x509.ExtendedKeyUsage([Usage.SERVER_AUTH]))
    if is_leaf and "only-common-name" not in odd:
        host = _NAMES[min(odd & _NAMES.keys())] if odd & _NAMES.keys() else HOST
        names = [x509.DNSName(host), x509.IPAddress(ip_address("127.0.0.1"))]
        extensions.append(x509.SubjectAlternativeName(names))
    if odd & {"permits-name", "excludes-name"}:
        domain = [x509.DNSName("svc")]
        subtrees = (None, domain) if "excludes-name" in odd else (domain, None)
        extensions.append(x509.NameConstraints(*subtrees))
    if "critical" in odd:
        unknown = x509.ObjectIdentifier("1.3.6.1.4.1.32473.1")
        extensions.append(x509.UnrecognizedExtension(unknown, b"\x05\x00"))
    return extensions
