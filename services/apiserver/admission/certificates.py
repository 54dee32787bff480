"""CSR admission: CertificateApproval, CertificateSigning and CertificateSubjectRestriction.

Source: Kubernetes plugin/pkg/admission/certificates, pkg/certauthorization.
"""

import base64

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource

from ..auth.authn import MASTERS
from ..auth.authz import Authorizers
from ..core import trees
from ..core.auth.grants import Access
from ..core.rules import certificate_rules
from .chain import Attributes

GROUP = "certificates.k8s.io"
CLIENTS = "kubernetes.io/kube-apiserver-client"
"""The signer of certificates for clients of this server."""


class _Signer:
    """What plugins about the rights to a signer have in common."""

    name: str
    subresource: str
    verb: str

    def __init__(self, authorizers: Authorizers) -> None:
        self._authorizers = authorizers

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Changes of one subresource of requests."""
        return (verb, resource.group, subresource) == ("update", GROUP, self.subresource)

    def basis(self, attributes: Attributes) -> None:
        """Every such write is judged."""
        return

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden without a right to the signer, or to all of its domain."""
        user = attributes.user
        if user is None or not self.concerns(attributes):
            return
        signer = trees.text(attributes.old, "spec.signerName")
        for name in (signer, f"{signer.partition('/')[0]}/*"):
            access = Access(verb=self.verb, group=GROUP, resource="signers", name=name)
            if (await self._authorizers.judge(user, access)).allowed:
                return
        why = f'user not permitted to {self.verb} requests with signerName "{signer}"'
        raise errors.forbidden(attributes.resource, attributes.name, why)

    def concerns(self, attributes: Attributes) -> bool:
        """Return whether a change needs the right."""
        return True


class CertificateApproval(_Signer):
    """Who approves a request may `approve` for its signer."""

    name, subresource, verb = "CertificateApproval", "approval", "approve"


class CertificateSigning(_Signer):
    """Who signs a request may `sign` for its signer."""

    name, subresource, verb = "CertificateSigning", "status", "sign"

    def concerns(self, attributes: Attributes) -> bool:
        """Return whether the certificate or the conditions change."""
        return any(
            (trees.at(attributes.new, field) or None) != (trees.at(attributes.old, field) or None)
            for field in ("status.certificate", "status.conditions")
        )


class CertificateSubjectRestriction:
    """Nobody becomes a master by asking for a certificate."""

    name = "CertificateSubjectRestriction"

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """New requests."""
        place = (verb, resource.group, resource.plural, subresource)
        return place == ("create", GROUP, "certificatesigningrequests", "")

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden for the group of masters."""
        if trees.text(attributes.new, "spec.signerName") != CLIENTS:
            return
        pem = base64.b64decode(trees.text(attributes.new, "spec.request"))
        if MASTERS in certificate_rules.organizations(pem):
            why = f"use of {CLIENTS} signer with {MASTERS} group is not allowed"
            raise errors.forbidden(attributes.resource, attributes.name, why)

    def basis(self, attributes: Attributes) -> None:
        """Every request is judged."""
        return
