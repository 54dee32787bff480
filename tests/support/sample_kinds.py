"""Valid sample objects of every kind, from a template file, and their API paths.

Source: Kubernetes API conventions, "Resources"
"""

import base64
import functools
import json
from pathlib import Path
from string import Template
from typing import Any

import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.primitives.dataclass import dataclass
from tests.support.signer_objects import certificate, stub_request


@dataclass(frozen=True)
class SampleKind:
    """A resource such as `apps/v1/deployments`, and the template of its objects."""

    resource: str
    template: str
    namespaced: bool = True

    @property
    def group_version(self) -> str:
        """The apiVersion of its objects."""
        return self.resource.rpartition("/")[0]

    @property
    def plural(self) -> str:
        """The plural resource name."""
        return self.resource.rpartition("/")[2]

    @property
    def root(self) -> str:
        """The path of its group version."""
        return f"/{'apis' if '/' in self.group_version else 'api'}/{self.group_version}"

    @property
    def all_namespaces(self) -> str:
        """The collection path across all namespaces."""
        return f"{self.root}/{self.plural}"

    def is_in(self, release: Release) -> bool:
        """Return whether a release serves it."""
        return release.serves(self.group_version.rpartition("/")[0], self.plural)

    def collection(self, namespace: str) -> str:
        """Return the collection path, within the namespace if the kind is namespaced."""
        scope = f"namespaces/{namespace}/" if self.namespaced else ""
        return f"{self.root}/{scope}{self.plural}"

    def make(self, number: int, namespace: str, **labels: str) -> dict[str, Any]:
        """Return a valid manifest."""
        variables = {"n": str(number), "namespace": namespace, **_credentials()}
        tree: dict[str, Any] = yaml.load(
            Template(self.template).substitute(variables), yaml.CSafeLoader
        )
        metadata = {
            "name": tree.pop("name", f"{namespace}-{number}"),
            "labels": {**tree.pop("labels", {}), **labels},
        }
        return {**tree, "metadata": metadata}


def sample_kinds(path: Path, release: Release = DEFAULT) -> list[SampleKind]:
    """Load the templates of a release's kinds; `cluster: true` marks a cluster-scoped kind."""
    trees: dict[str, Any] = yaml.load(path.read_text(), yaml.CSafeLoader)
    kinds = [
        SampleKind(
            resource, namespaced=not tree.pop("cluster", False), template=yaml.safe_dump(tree)
        )
        for resource, tree in trees.items()
    ]
    return [kind for kind in kinds if kind.is_in(release)]


@functools.cache
def _credentials() -> dict[str, str]:
    bundle = json.dumps(certificate())
    return {"request": certificate_request(), "stub": stub_request(), "bundle": bundle}


@functools.cache
def certificate_request(name: str = "somebody") -> str:
    """Return a base64-encoded PEM CSR for `spec.request` of a CertificateSigningRequest."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    signed = (
        x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    )
    return base64.b64encode(signed.public_bytes(serialization.Encoding.PEM)).decode()
