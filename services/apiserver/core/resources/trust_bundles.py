"""certificates.k8s.io/v1 ClusterTrustBundle: CA certificates that every workload may read.

Source: Kubernetes pkg/registry/certificates/clustertrustbundle, pkg/apis/certificates/validation.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import ClassVar, Final

from pybernetes.formats import pem_blocks
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import meta, trees
from ..resource import Strategy
from ..rules import certificate_rules, checks
from ..rules.checks import Causes

BUNDLE_BYTES_MAX: Final = 1024 * 1024
_SIGNER = "spec.signerName"
_BUNDLE = "spec.trustBundle"


class ClusterTrustBundles(Strategy):
    """certificates.k8s.io/v1 ClusterTrustBundle."""

    skips_schema_validation = True
    needs_resource_version = True
    name_rule = staticmethod(lambda value: ())  # `validate_metadata` checks the name instead
    field_paths: ClassVar[Mapping[str, str]] = {path: path for path in ("metadata.name", _SIGNER)}
    columns = (cols.NAME, cols.at("SignerName", _SIGNER, cols.NONE))

    def validate_metadata(self, obj: Json) -> Causes:
        """Require the name to begin with the signer's name."""
        rule = certificate_rules.bundle_name(trees.text_at(obj, _SIGNER))
        return meta.validate_name(trees.dict_at(obj, "metadata"), rule)

    def validate(self, obj: Json) -> Causes:
        """Require at least one CA certificate, and nothing else."""
        if signer := trees.text_at(obj, _SIGNER):
            yield from certificate_rules.signer_name(_SIGNER, signer)
        bundle = trees.text_at(obj, _BUNDLE)
        if len(bundle.encode()) > BUNDLE_BYTES_MAX:
            yield checks.too_long(_BUNDLE, BUNDLE_BYTES_MAX)
            return
        for fault in _bundle_errors(list(pem_blocks.blocks(bundle))):
            yield checks.invalid(_BUNDLE, "<value omitted>", fault)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The signer is immutable."""
        return checks.immutable(_SIGNER, trees.text_at(new, _SIGNER), trees.text_at(old, _SIGNER))


def _bundle_errors(blocks: list[pem_blocks.Block]) -> Iterator[str]:
    if not blocks:
        yield "at least one trust anchor must be provided"
    errors = []
    for index, block in enumerate(blocks):
        if error := _block_error(block):
            errors.append(f"entry {index} {error}")
    if errors:
        yield from errors
        return
    positions: dict[bytes, list[str]] = defaultdict(list)
    for index, block in enumerate(blocks):
        positions[block.der].append(str(index))
    for indices in positions.values():
        if len(indices) > 1:
            yield f"duplicate trust anchor (indices [{' '.join(indices)}])"


def _block_error(block: pem_blocks.Block) -> str:
    """Return why a PEM block is not a CA certificate, or "" if it is one."""
    from cryptography.x509 import BasicConstraints

    if block.type != certificate_rules.CERTIFICATE:
        return f"has bad block type: {block.type}"
    if block.has_headers:
        return "has PEM block headers"
    if (certificate := block.certificate()) is None:
        return "does not parse as X.509"
    extensions = (extension.value for extension in certificate.extensions)
    if any(isinstance(value, BasicConstraints) and value.ca for value in extensions):
        return ""
    return "does not have the CA bit set"


STRATEGY: Final = ClusterTrustBundles()
