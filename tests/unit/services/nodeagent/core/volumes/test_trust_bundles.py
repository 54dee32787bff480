"""Which ClusterTrustBundles a projection selects, and how their certificates are written."""

import base64

import msgspec
import pytest

from pybernetes.api.certificates_v1 import ClusterTrustBundle
from pybernetes.api.core_v1 import ClusterTrustBundleProjection
from pybernetes.services.nodeagent.core.pods.environment import ConfigError
from pybernetes.services.nodeagent.core.volumes.trust_bundles import (
    normalize_certificates,
    trust_anchors,
)


def pem(der):
    text = base64.b64encode(der).decode()
    body = "".join(f"{text[at : at + 64]}\n" for at in range(0, len(text), 64))
    return f"-----BEGIN CERTIFICATE-----\n{body}-----END CERTIFICATE-----\n"


def bundle(name, signer, text, **labels):
    spec = {"signerName": signer, "trustBundle": text}
    tree = {"metadata": {"name": name, "labels": labels}, "spec": spec}
    return msgspec.convert(tree, ClusterTrustBundle)


A, B, C = (pem(each * 100) for each in (b"a", b"b", b"c"))
BUNDLES = [bundle("1", "s", B + A, live="1"), bundle("2", "s", C + A), bundle("3", "", C)]


def project(**source):
    return trust_anchors(msgspec.convert(source, ClusterTrustBundleProjection), BUNDLES).decode()


def test_selected_certificates_are_merged():
    assert project(name="3") == C
    assert project(signerName="s", labelSelector={}) == C + A + B
    assert project(signerName="s", labelSelector={"matchLabels": {"live": "1"}}) == A + B


@pytest.mark.parametrize(
    ("source", "error"),
    [
        ({"name": "4"}, '"4" not found'),
        ({"signerName": "s"}, "matched zero"),
        ({"signerName": "t", "labelSelector": {}}, "matched zero"),
    ],
)
def test_missing_bundle_is_an_error_or_an_empty_file(source, error):
    assert project(**source, optional=True) == ""
    with pytest.raises(ConfigError, match=error):
        project(**source)


def test_comments_headers_and_line_ends_are_dropped():
    with_header = B.replace("-----\n", "-----\nName: b\n\n", 1)
    broken = "-----BEGIN CERTIFICATE-----\nabcde\n-----END CERTIFICATE-----\n"
    text = "# a\n" + A.replace("\n", "\r\n") + broken + with_header + C.rstrip()
    assert b"".join(normalize_certificates(text)).decode() == A + B + C


@pytest.mark.core
def test_bundle_at_the_size_limit():
    text = "".join(pem(number.to_bytes(700)) for number in range(1000))
    unfinished = "-----BEGIN CERTIFICATE-----\na: b\n" * 30_000
    assert (len([*normalize_certificates(text)]), [*normalize_certificates(unfinished)]) == (
        1000,
        [],
    )
