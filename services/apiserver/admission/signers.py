"""Admission plugins that check who may act for a certificate signer.

They cover publishing its ClusterTrustBundles, and answering its PodCertificateRequests.

Source: Kubernetes plugin/pkg/admission/certificates/ctbattest,
pkg/registry/certificates/podcertificaterequest.
"""

from datetime import timedelta
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.machinery import errors, timestamps
from pybernetes.machinery.resource import Resource

from ..auth.authz import Authorizers
from ..auth.nodes import POD_CERTIFICATES
from ..core import trees
from ..core.rules import checks
from ..writing.admission_chain import Attributes
from .certificates import GROUP, may_use_signer
from .role_escalation import only_gc_fields_changed

SKEW_MAX: Final = timedelta(minutes=5)
_SIGNER = "spec.signerName"
_NOT_BEFORE = "status.notBefore"


class ClusterTrustBundleAttest:
    """Writing a signer's ClusterTrustBundle requires the `attest` verb on that signer."""

    name = "ClusterTrustBundleAttest"

    def __init__(self, authorizers: Authorizers) -> None:
        self._authorizers = authorizers

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        is_bundle = (resource.group, resource.plural) == (GROUP, "clustertrustbundles")
        return is_bundle and verb in ("create", "update")

    async def validate(self, attributes: Attributes) -> None:
        user = attributes.user
        new = attributes.new
        old = attributes.old
        signer = trees.text_at(new, _SIGNER)
        if user is None or not signer:  # without a user, the API server itself is writing
            return
        if new and old and only_gc_fields_changed(new, old):
            return  # the garbage collector must be able to edit ownerReferences and finalizers
        if not await may_use_signer(self._authorizers, user, "attest", signer):
            raise attributes.forbidden(f'user not permitted to attest for signerName "{signer}"')

    def cache_key(self, attributes: Attributes) -> None:
        """Return None, so that no verdict is reused: every write must be authorized anew."""


class PodCertificateSigning:
    """Changing a PodCertificateRequest's status requires the `sign` verb on its signer.

    The certificate's notBefore must also be within SKEW_MAX of the current time. In Kubernetes both
    checks are part of validation, so they cannot be disabled, and the error is Invalid.
    """

    name = "PodCertificateSigning"

    def __init__(self, authorizers: Authorizers, clock: Clock) -> None:
        self._authorizers = authorizers
        self._clock = clock

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return (verb, resource, subresource) == ("update", POD_CERTIFICATES, "status")

    async def validate(self, attributes: Attributes) -> None:
        user = attributes.user
        new = attributes.new
        old = attributes.old
        if user is None or trees.dict_at(new, "status") == trees.dict_at(old, "status"):
            return
        signer = trees.text_at(old, _SIGNER)
        not_before = trees.text_at(new, _NOT_BEFORE)
        if not_before and abs(timestamps.parse(not_before) - self._clock.now()) >= SKEW_MAX:
            detail = "must be set to within 5 minutes of kube-apiserver's current time"
            cause = checks.invalid(_NOT_BEFORE, not_before, detail)
        elif await may_use_signer(self._authorizers, user, "sign", signer):
            return
        else:
            detail = f'User "{user.name}" is not permitted to "sign" for signer "{signer}"'
            cause = checks.forbidden(_SIGNER, detail)
        raise errors.invalid(attributes.resource, attributes.name, [cause])

    def cache_key(self, attributes: Attributes) -> None:
        """Return None, so that no verdict is reused: every write must be authorized anew."""
