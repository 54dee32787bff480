"""CSR admission: CertificateApproval, CertificateSigning and CertificateSubjectRestriction.

Source: Kubernetes plugin/pkg/admission/certificates, pkg/certauthorization.
"""

import base64

from pybernetes.machinery import errors, well_known
from pybernetes.machinery.resource import Resource

from ..auth.authn import MASTERS
from ..auth.authz import Authorizers
from ..core import trees
from ..core.auth.grants import Access
from ..core.resource import Requester
from ..core.rules import certificate_rules
from ..writing.admission_chain import Attributes

GROUP = "certificates.k8s.io"


async def may_use_signer(
    authorizers: Authorizers, user: Requester, signer_verb: str, signer: str
) -> bool:
    """Return whether a user is authorized for a signer, or for its whole domain."""
    for name in (signer, f"{signer.partition('/')[0]}/*"):
        access = Access(verb=signer_verb, group=GROUP, resource="signers", name=name)
        if (await authorizers.authorize(user, access)).allowed:
            return True
    return False


class _SignerAuthorization:
    """Base class for plugins that authorize a user for a CSR's signer."""

    name: str
    subresource: str
    signer_verb: str

    def __init__(self, authorizers: Authorizers) -> None:
        self._authorizers = authorizers

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return (verb, resource.group, subresource) == ("update", GROUP, self.subresource)

    def cache_key(self, attributes: Attributes) -> None:
        """Not cacheable: every write is authorized."""

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden unless the user is authorized for the signer."""
        user = attributes.user
        # A write without a user comes from the API server itself.
        if user is None or not self.needs_authorization(attributes):
            return
        signer = trees.text_at(attributes.old, "spec.signerName")
        if await may_use_signer(self._authorizers, user, self.signer_verb, signer):
            return
        reason = f'user not permitted to {self.signer_verb} requests with signerName "{signer}"'
        raise errors.forbidden(attributes.resource, attributes.name, reason)

    def needs_authorization(self, attributes: Attributes) -> bool:
        """Return whether the update requires authorization."""
        return True


class CertificateApproval(_SignerAuthorization):
    """Approving a CSR requires the `approve` verb on its signer."""

    name = "CertificateApproval"
    subresource = "approval"
    signer_verb = "approve"


class CertificateSigning(_SignerAuthorization):
    """Signing a CSR requires the `sign` verb on its signer."""

    name = "CertificateSigning"
    subresource = "status"
    signer_verb = "sign"

    def needs_authorization(self, attributes: Attributes) -> bool:
        """Return whether the certificate or the conditions change. Empty counts as absent."""
        return any(
            (trees.at(attributes.new, field) or None) != (trees.at(attributes.old, field) or None)
            for field in ("status.certificate", "status.conditions")
        )


class CertificateSubjectRestriction:
    """Rejects client CSRs for the system:masters group."""

    name = "CertificateSubjectRestriction"

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        target = (verb, resource.group, resource.plural, subresource)
        return target == ("create", GROUP, "certificatesigningrequests", "")

    async def validate(self, attributes: Attributes) -> None:
        if trees.text_at(attributes.new, "spec.signerName") != well_known.CLIENT_SIGNER:
            return
        pem = base64.b64decode(trees.text_at(attributes.new, "spec.request"))
        # The organizations ("O") of a certificate's subject become the user's groups.
        if MASTERS in certificate_rules.subject_values(pem, "O"):
            reason = f"use of {well_known.CLIENT_SIGNER} signer with {MASTERS} group is not allowed"
            raise errors.forbidden(attributes.resource, attributes.name, reason)

    def cache_key(self, attributes: Attributes) -> None:
        """Not cacheable: every CSR is checked."""
