"""The ValidatingAdmissionPolicy and MutatingAdmissionPolicy admission plugins.

Which requests are concerned is worked out when a policy changes: all others never come here, and
CEL is loaded with the first policy.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from pybernetes.machinery.cached import cached_property
from pybernetes.machinery.resource import Json, Resource

from ..core.admission.matching import Place
from .chain import Attributes
from .policy_settings import PolicySettings
from .summary import Summary

if TYPE_CHECKING:
    from .policy_changes import Changes
    from .policy_evaluator import PolicyEvaluator

_GROUP: Final = "admissionregistration.k8s.io"


def _resource(kind: str, plural: str) -> Resource:
    return Resource(_GROUP, "v1", kind, plural, namespaced=False)


VALIDATING: Final = _resource("ValidatingAdmissionPolicy", "validatingadmissionpolicies")
VALIDATING_BINDINGS: Final = _resource(
    "ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybindings"
)
MUTATING: Final = _resource("MutatingAdmissionPolicy", "mutatingadmissionpolicies")
MUTATING_BINDINGS: Final = _resource(
    "MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings"
)

POLICIES: Final = (VALIDATING, VALIDATING_BINDINGS, MUTATING, MUTATING_BINDINGS)
"""What changes whom the plugins are concerned with."""


class ValidatingAdmissionPolicy:
    """Judges objects by the policies that are bound."""

    name = "ValidatingAdmissionPolicy"

    def __init__(self, settings: PolicySettings) -> None:
        self._settings = settings
        self._policies = Summary(settings.objects, VALIDATING, _listed)
        self._bindings = Summary(settings.objects, VALIDATING_BINDINGS, _listed)

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Whatever the constraints of a bound policy name."""
        if not self._policies.get() or not self._bindings.get():
            return False
        return self._judgements.concern(Place(verb, resource, subresource))

    async def validate(self, attributes: Attributes) -> None:
        """Raise the ApiError of the first policy that denies the request."""
        await self._judgements.judge(attributes)

    def basis(self, _: Attributes) -> None:
        """Policies may say something else each time."""

    @cached_property
    def _judgements(self) -> "PolicyEvaluator":
        from .policy_evaluator import PolicyEvaluator

        return PolicyEvaluator(self._settings, self._policies, self._bindings)


class MutatingAdmissionPolicy:
    """Changes objects as the policies that are bound want it."""

    name = "MutatingAdmissionPolicy"

    def __init__(self, settings: PolicySettings) -> None:
        self._settings = settings
        self._policies = Summary(settings.objects, MUTATING, _listed)
        self._bindings = Summary(settings.objects, MUTATING_BINDINGS, _listed)

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Whatever the constraints of a bound policy name; what goes cannot be changed."""
        if verb == "delete" or not self._policies.get() or not self._bindings.get():
            return False
        return self._changes.concern(Place(verb, resource, subresource))

    async def admit(self, attributes: Attributes) -> None:
        """Change the object. Raises Forbidden if a policy cannot."""
        await self._changes.make(attributes)

    def basis(self, _: Attributes) -> None:
        """Policies may say something else each time."""

    @cached_property
    def _changes(self) -> "Changes":
        from .policy_changes import Changes

        return Changes(self._settings, self._policies, self._bindings)


def _listed(trees: Iterable[Json]) -> list[Json]:
    return list(trees)
