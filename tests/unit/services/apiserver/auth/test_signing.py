"""Signing and verification of ServiceAccount tokens."""

from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from pybernetes.cluster.pki.issuer import make_signing_key
from pybernetes.services.apiserver.auth.signing import Signer


def test_existing_signing_key_is_not_replaced(tmp_path: Path) -> None:
    file = tmp_path / "sa.key"
    make_signing_key(file)
    first = Signer(file)
    token = first.sign({"sub": "x"})
    make_signing_key(file)
    again = Signer(file)
    assert again.verify(token) == {"sub": "x"}
    assert again.key_id == first.key_id
    assert file.stat().st_mode & 0o777 == 0o600


def test_signature_of_another_key_is_rejected() -> None:
    with pytest.raises(ValueError, match="ignature"):
        Signer().verify(Signer().sign({"sub": "x"}))


@pytest.mark.core
def test_rsa_signing_keys_are_supported(tmp_path: Path) -> None:
    file = tmp_path / "sa.key"
    file.write_bytes(_pem(rsa.generate_private_key(65537, 2048)))
    signer = Signer(file)
    assert signer.verify(signer.sign({"sub": "x"})) == {"sub": "x"}
    assert signer.public_keys()["keys"][0]["alg"] == "RS256"


def test_tokens_stay_valid_across_key_rotation(tmp_path: Path) -> None:
    before, after = (_pem(ec.generate_private_key(ec.SECP256R1())) for _ in range(2))
    file = tmp_path / "sa.key"
    new = tmp_path / "new.key"
    file.write_bytes(before)
    token = Signer(file).sign({"sub": "x"})
    new.write_bytes(after)
    with pytest.raises(ValueError, match="no such key"):
        Signer(new).verify(token)
    new.write_bytes(after + before)
    both = Signer(new)
    assert both.verify(token) == both.verify(both.sign({"sub": "x"})) == {"sub": "x"}
    assert [each["kid"] for each in both.public_keys()["keys"]] == [
        both.key_id,
        Signer(file).key_id,
    ]


def test_unusable_key_file_is_detected_before_the_first_token_is_issued(tmp_path: Path) -> None:
    file = tmp_path / "sa.key"
    with pytest.raises(ValueError, match="No such file"):
        Signer(file).check()
    make_signing_key(file)
    Signer(file).check()
    good = file.read_bytes()
    encrypted = ec.generate_private_key(ec.SECP256R1()).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"secret"),
    )
    for content in (b"", good[:100] + good[110:], encrypted, good + encrypted):
        file.write_bytes(content)
        with pytest.raises(ValueError, match="must be an unencrypted private key"):
            Signer(file).check()


def test_unsupported_curve_is_rejected(tmp_path: Path) -> None:
    file = tmp_path / "sa.key"
    file.write_bytes(_pem(ec.generate_private_key(ec.SECP384R1())))
    with pytest.raises(ValueError, match="P-256"):
        Signer(file).sign({})


def _pem(key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
