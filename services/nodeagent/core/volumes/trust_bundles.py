"""The content of a `clusterTrustBundle` projection. Pure.

Source: kubelet, pkg/kubelet/clustertrustbundle. Differs: certificates are sorted, not shuffled.
"""

import base64
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from pybernetes.api.core_v1 import ClusterTrustBundleProjection
from pybernetes.formats.pem_blocks import blocks
from pybernetes.machinery import labels
from pybernetes.machinery.errors import BadRequest
from pybernetes.primitives.memo import memoized

from ..pods.environment import ConfigError

if TYPE_CHECKING:
    from pybernetes.api.certificates_v1 import ClusterTrustBundle

PEM_COLUMNS: Final = 64


def select_bundles(
    source: ClusterTrustBundleProjection, bundles: "Iterable[ClusterTrustBundle]"
) -> "list[ClusterTrustBundle]":
    """Return the bundles that a projection selects. Raises ConfigError."""
    if source.name is not None:
        return [bundle for bundle in bundles if bundle.metadata.name == source.name]
    try:
        selector = labels.from_label_selector(source.label_selector)
    except BadRequest as error:
        raise ConfigError(f"while parsing label selector: {error.message}") from error
    return [
        bundle
        for bundle in bundles
        if bundle.spec.signer_name == source.signer_name
        and selector.matches(bundle.metadata.labels)
    ]


def trust_anchors(
    source: ClusterTrustBundleProjection, bundles: "Iterable[ClusterTrustBundle]"
) -> bytes:
    """Return each certificate of the selected bundles once, as PEM. Raises ConfigError."""
    matching = select_bundles(source, bundles)
    if matching or source.optional:
        return _merge_bundles(frozenset(bundle.spec.trust_bundle for bundle in matching))
    if source.name is None:
        text = "combination of signerName and labelSelector matched zero ClusterTrustBundles"
        raise ConfigError(text)
    message = f'clustertrustbundle.certificates.k8s.io "{source.name}" not found'
    raise ConfigError(f"while getting ClusterTrustBundle: {message}")


def normalize_certificates(pem: str) -> Iterator[bytes]:
    """Yield the certificates of a PEM text, without headers and the text between them."""
    for block in blocks(pem):
        text = base64.b64encode(block.der)
        lines = (text[start : start + PEM_COLUMNS] for start in range(0, len(text), PEM_COLUMNS))
        yield b"\n".join((b"-----BEGIN CERTIFICATE-----", *lines, b"-----END CERTIFICATE-----\n"))


@memoized  # every sync of a pod asks for it
def _merge_bundles(texts: frozenset[str]) -> bytes:
    return b"".join(
        sorted({certificate for text in texts for certificate in normalize_certificates(text)})
    )
