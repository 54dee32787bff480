"""TLS Secrets are validated before the gateway gets them."""

import base64
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from pybernetes.api.core_v1 import Secret
from pybernetes.services.proxy.core.routes.references import TlsSecret
from pybernetes.services.proxy.routes.certificates import (
    DEFAULT_FILE,
    default_certificate,
    parse_secret,
    self_signed,
)
from pybernetes.services.proxy.saved_files import SavedFiles

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def parsed(chain: bytes, key: bytes) -> TlsSecret | str:
    data = {"tls.crt": base64.b64encode(chain).decode(), "tls.key": base64.b64encode(key).decode()}
    return parse_secret(Secret(data=data))


def test_tls_secret_needs_a_certificate_and_matching_key() -> None:
    one = self_signed(NOW, ("Shop.example",))
    other = self_signed(NOW)
    assert parsed(one.chain, one.key) == TlsSecret(one, ("shop.example",))
    assert parsed(one.chain, other.key).endswith("key values mismatch")
    assert "no usable certificate" in parsed(b"", b"")
    assert "no usable certificate" in parsed(one.chain, b"hello")


async def test_default_certificate_is_private_and_regenerated_if_corrupt(tmp_path: Path) -> None:
    files = SavedFiles()
    first = default_certificate(tmp_path, files, NOW)
    await files.flush()
    assert default_certificate(tmp_path, files, NOW) == first
    assert (tmp_path / DEFAULT_FILE).stat().st_mode & 0o077 == 0
    (tmp_path / DEFAULT_FILE).write_bytes(first.chain)
    assert default_certificate(tmp_path, files, NOW) != first


@pytest.mark.parametrize("der", ["3000", "3003020163"])
def test_a_certificate_with_a_malformed_tls_feature_is_refused(der: str) -> None:
    pem = self_signed(NOW).key
    name = x509.Name.from_rfc4514_string("CN=shop")
    key = serialization.load_pem_private_key(pem, None)
    feature = x509.UnrecognizedExtension(x509.ExtensionOID.TLS_FEATURE, bytes.fromhex(der))
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, NOW, NOW)
    leaf = builder.add_extension(feature, critical=False).sign(key, hashes.SHA256())
    assert "no usable certificate" in parsed(leaf.public_bytes(serialization.Encoding.PEM), pem)
