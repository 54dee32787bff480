"""CSRs: signer validation, auto-approval, signing and cleanup."""

import base64
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import msgspec
import pytest
from cryptography import x509

from pybernetes.api.certificates_v1 import CertificateSigningRequest
from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.clock import FakeClock
from pybernetes.machinery import signers
from pybernetes.services.controller.core.actions import Action, Delete, Patch, RecheckAt
from pybernetes.services.controller.core.certificates import approval, cleaning, requests, signing
from tests.support.certificate_requests import private_key, request_tree

NOW = datetime(2026, 1, 1, tzinfo=UTC)
NODE = ("digital signature", "client auth")
SERVER = ("digital signature", "key encipherment", "server auth")
APPROVED = {"type": "Approved", "status": "True"}


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> signing.SigningCa:
    directory: Path = tmp_path_factory.mktemp("authority")
    make_ca(directory, FakeClock(NOW))
    cert, key = (directory / name for name in ("ca.crt", "ca.key"))
    return signing.SigningCa(cert.read_bytes(), key.read_bytes())


def request(
    name: str, *organizations: str, conditions: tuple[Any, ...] = (), **more: Any
) -> CertificateSigningRequest:
    status = {"conditions": conditions, "certificate": more.pop("certificate", "")}
    tree = {**request_tree(name, *organizations, **more), "status": status}
    tree["metadata"]["creationTimestamp"] = NOW.isoformat()
    return msgspec.convert(tree, CertificateSigningRequest)


@pytest.mark.parametrize(
    ("signer", "asked", "fault"),
    [
        (requests.API_CLIENT, request("anna"), ""),
        (
            requests.API_CLIENT,
            request("anna", usages=SERVER),
            "invalid usage for client certificate: server auth",
        ),
        (
            requests.API_CLIENT,
            request("anna", usages=["digital signature"]),
            "missing required usage for client certificate: client auth",
        ),
        (requests.NODE_CLIENT, request("system:node:n", "system:nodes", usages=NODE), ""),
        (
            requests.NODE_CLIENT,
            request("system:node:n", "devs", usages=NODE),
            "subject organization is not system:nodes",
        ),
        (
            requests.NODE_CLIENT,
            request("system:node:n", "system:nodes", usages=NODE, hosts=["n"]),
            "DNS subjectAltNames are not allowed",
        ),
        (
            requests.NODE_CLIENT,
            request("n", "system:nodes", usages=NODE),
            "subject common name does not begin with system:node:",
        ),
        (
            requests.NODE_SERVING,
            request("system:node:n", "system:nodes", usages=SERVER, hosts=["10.0.0.1"]),
            "",
        ),
        (
            requests.NODE_SERVING,
            request("system:node:n", "system:nodes", usages=SERVER),
            "DNS or IP subjectAltName is required",
        ),
        (
            requests.NODE_SERVING,
            request("system:node:n", "system:nodes", usages=NODE, hosts=["n"]),
            "usages did not match [digital signature key encipherment server auth]",
        ),
        (requests.LEGACY, request("anybody", usages=["code signing"]), ""),
    ],
)
def test_each_signer_has_its_rules(
    signer: str, asked: CertificateSigningRequest, fault: str
) -> None:
    names = requests.names_of(requests.parse(asked))
    assert requests.validation_error(signer, names, asked.spec.usages) == fault


def test_a_node_may_ask_for_itself_with_either_right() -> None:
    kubelet = {"signer": "kube-apiserver-client-kubelet", "usages": NODE}
    own = request("system:node:n", "system:nodes", username="system:node:n", **kubelet)
    assert approval.sufficient_permissions(own) == ("selfnodeclient", "nodeclient")
    other = request("system:node:n", "system:nodes", username="bootstrap", **kubelet)
    assert approval.sufficient_permissions(other) == ("nodeclient",)
    assert approval.sufficient_permissions(request("anna", **kubelet)) == ()
    [patch] = approval.reconcile(approval.Observed(own, "selfnodeclient", NOW))
    assert isinstance(patch, Patch)
    assert patch.subresource == "approval"
    [decision] = patch.tree["status"]["conditions"]
    assert (decision["type"], decision["reason"]) == ("Approved", "AutoApproved")
    [recheck] = approval.reconcile(approval.Observed(own, "", NOW))
    assert recheck == RecheckAt(NOW + approval.RECHECK_AFTER)


def sign(asked: CertificateSigningRequest, authority: signing.SigningCa) -> list[Action]:
    return list(signing.reconcile(signing.Observed(asked, authority, 42, NOW)))


def test_the_first_ca_of_a_bundle_signs_whatever_the_order_of_the_keys(
    authority: signing.SigningCa, tmp_path: Path
) -> None:
    new = make_ca(tmp_path, FakeClock(NOW), name="new")
    keys = authority.key + (tmp_path / "ca.key").read_bytes()
    both = signing.SigningCa(new.file.read_bytes() + authority.certificate, keys)
    [patch] = sign(request("anna", conditions=(APPROVED,)), both)
    assert isinstance(patch, Patch)
    made = x509.load_pem_x509_certificate(base64.b64decode(patch.tree["status"]["certificate"]))
    made.verify_directly_issued_by(new.certificate)


def test_a_certificate_says_what_was_asked_for(authority: signing.SigningCa) -> None:
    serving = {"signer": "kubelet-serving", "usages": SERVER, "hosts": ["n", "10.0.0.1"]}
    asked = request("system:node:n", "system:nodes", conditions=(APPROVED,), **serving)
    [patch] = sign(asked, authority)
    assert isinstance(patch, Patch)
    made = x509.load_pem_x509_certificate(base64.b64decode(patch.tree["status"]["certificate"]))
    issuer = x509.load_pem_x509_certificate(authority.certificate)
    made.verify_directly_issued_by(issuer)
    assert made.public_key() == private_key().public_key()
    assert made.subject.rfc4514_string() == "CN=system:node:n,O=system:nodes"
    assert made.serial_number == 42
    names = made.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["n"]
    usage = made.extensions.get_extension_for_class(x509.KeyUsage).value
    assert (usage.digital_signature, usage.key_encipherment) == (True, True)
    assert (usage.key_cert_sign, usage.crl_sign) == (False, False)
    assert not made.extensions.get_extension_for_class(x509.BasicConstraints).value.ca


@pytest.mark.parametrize(
    ("asked_s", "valid"),
    [
        (None, timedelta(days=365)),
        (3600, timedelta(hours=1) + signing.BACKDATE),
        (86_400, timedelta(days=1)),
        (10**9, timedelta(days=365)),
    ],
)
def test_it_is_valid_as_long_as_was_asked_within_limits(
    asked_s: int | None, valid: timedelta, authority: signing.SigningCa
) -> None:
    more = {} if asked_s is None else {"expirationSeconds": asked_s}
    [patch] = sign(request("anna", conditions=(APPROVED,), **more), authority)
    assert isinstance(patch, Patch)
    made = x509.load_pem_x509_certificate(base64.b64decode(patch.tree["status"]["certificate"]))
    assert made.not_valid_after_utc - made.not_valid_before_utc == valid


def test_what_is_not_approved_or_not_allowed_is_not_signed(authority: signing.SigningCa) -> None:
    assert sign(request("anna"), authority) == []
    assert sign(request("anna", conditions=(APPROVED,), certificate="x"), authority) == []
    assert sign(request("anna", conditions=(APPROVED,), signer="other"), authority) == []
    [patch] = sign(request("anna", conditions=(APPROVED,), usages=SERVER), authority)
    assert isinstance(patch, Patch)
    failure = patch.tree["status"]["conditions"][1]
    assert (failure["type"], failure["reason"]) == ("Failed", "SignerValidationFailure")


@pytest.mark.parametrize(
    ("type_", "certificate", "hours"),
    [
        ("", "", 24),
        ("Approved", "", 24),
        ("Approved", "x", 1),
        ("Denied", "", 1),
        ("Failed", "", 1),
    ],
)
def test_requests_go_when_nobody_needs_them(type_: str, certificate: str, hours: int) -> None:
    decision = {"type": type_, "status": "True", "lastUpdateTime": NOW.isoformat()}
    old = request("anna", conditions=(decision,) if type_ else (), certificate=certificate)
    ends = NOW + timedelta(hours=hours)
    early = cleaning.Observed(old, None, ends - timedelta(seconds=1))
    assert list(cleaning.reconcile(early)) == [RecheckAt(ends)]
    assert list(cleaning.reconcile(cleaning.Observed(old, None, ends))) == [Delete(old)]
    assert list(cleaning.reconcile(cleaning.Observed(old, NOW, NOW))) == [Delete(old)]


@pytest.mark.parametrize(
    ("granted_to", "ca", "username", "hosts", "is_approved"),
    [
        ("n", "ours", "system:node:n", ["n", "10.0.0.1"], True),
        ("n", "ours", "system:node:n", ["n", "10.0.0.2"], False),
        ("n", "ours", "system:node:other", ["n"], False),
        ("other", "ours", "system:node:n", ["n"], False),
        ("n", "theirs", "system:node:n", ["n"], False),
    ],
)
def test_a_serving_certificate_is_renewed_only_for_the_names_that_were_granted(
    tmp_path: Path, granted_to: str, ca: str, username: str, hosts: list[str], is_approved: bool
) -> None:
    subject = (f"system:node:{granted_to}", ["system:nodes"], ["n", "10.0.0.1"])
    previous = issue(make_ca(tmp_path / ca), *subject, tmp_path).cert.read_text()
    rotated = make_ca(tmp_path / "new", name="new").file.read_bytes()
    ours = rotated + make_ca(tmp_path / "ours").file.read_bytes()
    serving = {"signer": "kubelet-serving", "usages": SERVER, "hosts": hosts, "username": username}
    first = request("system:node:n", "system:nodes", **serving)
    assert not approval.is_pending(first)
    for text, expected in ((previous, is_approved), ("garbage", False)):
        annotations = {signers.PREVIOUS_CERTIFICATE: text}
        metadata = msgspec.structs.replace(first.metadata, annotations=annotations)
        renewal = msgspec.structs.replace(first, metadata=metadata)
        assert approval.is_pending(renewal)
        assert approval.sufficient_permissions(renewal, ours) == (
            ("selfnodeclient",) if expected else ()
        )


def test_a_proxy_may_renew_only_its_own_certificate() -> None:
    def rights(*subject: str, **more: Any) -> tuple[str, ...]:
        usual = {"signerName": signers.PROXY_SIGNER, "usages": signers.PROXY_USAGES}
        return approval.sufficient_permissions(
            request(*subject, **{**usual, "username": subject[0], **more})
        )

    own = "system:kube-proxy:abcdef"
    assert rights(own, hosts=signers.PROXY_HOSTS) == ("selfproxy",)
    assert rights(own, username="system:kube-proxy:other") == ()
    assert rights(own, "system:masters") == ()
    assert rights(own, hosts=["kubernetes.default"]) == ()
    assert rights(own, usages=[*signers.PROXY_USAGES, "cert sign"]) == ()
    assert rights("anna") == ()
