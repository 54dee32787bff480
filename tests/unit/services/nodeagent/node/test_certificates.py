"""Node certificates: their CSRs, rotation deadlines and files."""

import base64
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from pybernetes.formats.certificates import subject_in
from pybernetes.services.nodeagent.core.node.certificates import (
    CLIENT,
    SERVING,
    request_tree,
    rotation_deadline,
)
from pybernetes.services.nodeagent.node.key_files import KeyFiles

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def test_csr_names_the_node_and_has_a_deterministic_name() -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    client = request_tree(CLIENT, "node-9", (), key)
    csr = x509.load_pem_x509_csr(base64.b64decode(client["spec"]["request"]))
    assert csr.subject.rfc4514_string() == "CN=system:node:node-9,O=system:nodes"
    assert client["spec"]["usages"] == ["digital signature", "client auth"]
    hosts = ("node-9", "10.244.9.1")
    serving = request_tree(SERVING, "node-9", hosts, key)
    csr = x509.load_pem_x509_csr(base64.b64decode(serving["spec"]["request"]))
    names = csr.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert [str(each.value) for each in names] == list(hosts)
    assert request_tree(CLIENT, "node-9", (), key)["metadata"] == client["metadata"]
    assert serving["metadata"] != client["metadata"]


def test_a_node_name_may_be_too_long_for_a_standard_common_name(tmp_path: Path) -> None:
    name = "n" * 63
    tree = request_tree(CLIENT, name, (), ec.generate_private_key(ec.SECP256R1()))
    csr = x509.load_pem_x509_csr(base64.b64decode(tree["spec"]["request"]))
    assert subject_in(csr).rfc4514_string() == f"CN=system:node:{name},O=system:nodes"
    files = KeyFiles(tmp_path / "pki", SERVING)
    files.self_sign((name,), NOW)
    assert files.validity() == (NOW, NOW + timedelta(days=365))


def test_certificate_is_rotated_at_70_to_90_percent_of_its_lifetime() -> None:
    not_after = NOW + timedelta(days=100)
    assert rotation_deadline(NOW, not_after, 0.0) == NOW + timedelta(days=70)
    assert rotation_deadline(NOW, not_after, 1.0) == NOW + timedelta(days=90)


def test_certificate_and_key_are_replaced_atomically(tmp_path: Path) -> None:
    files = KeyFiles(tmp_path / "pki", SERVING)
    assert files.validity() is None
    assert files.is_provisional
    files.self_sign(("node-9",), NOW)
    assert files.is_provisional
    assert files.validity() == (NOW, NOW + timedelta(days=365))
    provisional = files.current.read_bytes()
    key = files.pending_key()
    assert (
        KeyFiles(tmp_path / "pki", SERVING).pending_key().private_numbers() == key.private_numbers()
    )
    for day in range(3):
        files.replace(provisional[: provisional.index(b"-----BEGIN PRIVATE")], NOW + timedelta(day))
    assert not files.is_provisional
    assert [each.name for each in sorted((tmp_path / "pki").iterdir())] == [
        "kubelet-server-2026-01-03-00-00-00-000000.pem",
        "kubelet-server-current.pem",
    ]
    assert files.current.stat().st_mode & 0o777 == 0o600
