"""Issuing certificates: subjects, SANs and renewal."""

from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from pybernetes.cluster.pki.issuer import CERTIFICATE_VALIDITY, RENEW_BEFORE, issue, make_ca
from pybernetes.component.clock import FakeClock


def test_the_ca_is_created_once_and_its_key_is_private(tmp_path: Path) -> None:
    first = make_ca(tmp_path)
    assert make_ca(tmp_path).certificate == first.certificate
    assert (tmp_path / "ca.key").stat().st_mode & 0o777 == 0o600


def test_a_certificate_has_its_subject_and_sans(tmp_path: Path) -> None:
    files = issue(make_ca(tmp_path), "admin", ("system:masters",), ("127.0.0.1", "a"), tmp_path)
    certificate = x509.load_pem_x509_certificate(files.cert.read_bytes())
    assert certificate.subject.rfc4514_string() == "CN=admin,O=system:masters"
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["a"]
    certificate.verify_directly_issued_by(make_ca(tmp_path).certificate)


def test_a_certificate_is_reissued_near_expiry_or_when_its_sans_change(tmp_path: Path) -> None:
    clock = FakeClock()
    ca = make_ca(tmp_path, clock)

    def serial(*hosts: str) -> int:
        files = issue(ca, "web", (), hosts, tmp_path, clock=clock)
        return x509.load_pem_x509_certificate(files.cert.read_bytes()).serial_number

    first = serial("a")
    assert serial("a") == first
    second = serial("a", "b")
    assert second != first
    clock.advance((CERTIFICATE_VALIDITY - RENEW_BEFORE - timedelta(days=1)).total_seconds())
    assert serial("a", "b") == second
    clock.advance(timedelta(days=2).total_seconds())
    assert serial("a", "b") != second


def test_a_certificate_from_another_ca_is_reissued(tmp_path: Path) -> None:
    ca = make_ca(tmp_path / "a")
    other_ca = make_ca(tmp_path / "b")
    directory = tmp_path / "certs"
    issue(other_ca, "web", (), (), directory)
    files = issue(ca, "web", (), (), directory)
    certificate = x509.load_pem_x509_certificate(files.cert.read_bytes())
    certificate.verify_directly_issued_by(ca.certificate)


def test_the_cluster_ca_and_the_etcd_ca_have_different_names(tmp_path: Path) -> None:
    cluster = make_ca(tmp_path)
    store = make_ca(tmp_path / "etcd", name="etcd-ca")
    assert cluster.certificate.subject.rfc4514_string() == "CN=pybernetes"
    assert store.certificate.subject.rfc4514_string() == "CN=etcd-ca"


def test_a_short_lived_certificate_is_renewed_halfway_with_the_same_key(tmp_path: Path) -> None:
    clock = FakeClock()
    ca = make_ca(tmp_path, clock)

    def pair(minutes: int) -> tuple[bytes, bytes]:
        options = {"clock": clock, "lifetime": timedelta(minutes=minutes), "keep_key": True}
        files = issue(ca, "web", (), (), tmp_path, **options)
        return files.cert.read_bytes(), files.key.read_bytes()

    first = pair(10)
    clock.advance(299)
    assert pair(10) == first
    clock.advance(2)
    second = pair(10)
    assert (second[0] != first[0], second[1]) == (True, first[1])
    assert pair(9)[0] != second[0]  # the lifetime was shortened


def test_full_disk_preserves_the_old_certificate(tmp_path: Path) -> None:
    ca = make_ca(tmp_path)
    files = issue(ca, "web", (), ("a",), tmp_path)
    before = files.cert.read_bytes(), files.key.read_bytes()
    (tmp_path / "web.crt.partial").symlink_to("/dev/full")
    with pytest.raises(OSError, match="No space left"):
        issue(ca, "web", (), ("b",), tmp_path, keep_key=True)
    assert (files.cert.read_bytes(), files.key.read_bytes()) == before


@pytest.mark.parametrize("damaged", ["web.crt", "web.key"])
def test_corrupt_file_is_replaced(tmp_path: Path, damaged: str) -> None:
    issue(make_ca(tmp_path), "web", (), (), tmp_path)
    (tmp_path / damaged).write_text("-----BEGIN")
    files = issue(make_ca(tmp_path), "web", (), (), tmp_path)
    key = serialization.load_pem_private_key(files.key.read_bytes(), None)
    assert x509.load_pem_x509_certificate(files.cert.read_bytes()).public_key() == key.public_key()


def test_ec_key_is_replaced_with_rsa_unless_keep_key_is_set(tmp_path: Path) -> None:
    def key(**options: bool) -> str:
        return issue(make_ca(tmp_path), "admin", (), (), tmp_path, **options).key.read_text()

    old = key()
    assert key(is_rsa=True, keep_key=True) == old
    new = key(is_rsa=True)
    assert new.startswith("-----BEGIN RSA PRIVATE KEY-----")
    assert key(is_rsa=True) == new


def test_user_name_may_exceed_64_characters(tmp_path: Path) -> None:
    user = f"system:serviceaccount:{'n' * 63}:reader"
    files = issue(make_ca(tmp_path), user, (), (), tmp_path, file_name="reader")
    certificate = x509.load_pem_x509_certificate(files.cert.read_bytes())
    assert user.encode() in certificate.tbs_certificate_bytes
