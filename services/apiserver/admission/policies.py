"""The ValidatingAdmissionPolicy and MutatingAdmissionPolicy admission plugins.

The admission chain remembers the results of `handles` until a policy or binding changes, so a
request that no policy matches skips these plugins. CEL is imported when the first policy appears.

Policies and bindings come both from the store and from manifest files.
"""

from collections.abc import Iterable
from functools import cached_property
from typing import TYPE_CHECKING, Final

from pybernetes.machinery.resource import Json, Resource

from ..core.admission.matching import RequestTarget
from ..writing.admission_chain import Attributes
from .policy_settings import PolicySettings
from .summary import CachedSummary

if TYPE_CHECKING:
    from .policy_evaluator import PolicyEvaluator
    from .policy_mutator import PolicyMutator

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
"""Changes to these resources invalidate the plugins' `handles` results."""


class ValidatingAdmissionPolicy:
    """Validates objects against the bound policies."""

    name = "ValidatingAdmissionPolicy"

    def __init__(self, settings: PolicySettings) -> None:
        self._settings = settings
        self._policies = CachedSummary(settings.objects, VALIDATING, _as_list, settings.manifests)
        self._bindings = CachedSummary(
            settings.objects, VALIDATING_BINDINGS, _as_list, settings.manifests
        )

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Match requests against the constraints of the bound policies."""
        if not self._policies.get() or not self._bindings.get():
            return False
        return self._evaluator.handles(RequestTarget(verb, resource, subresource))

    async def validate(self, attributes: Attributes) -> None:
        """Raise the ApiError of the first policy that denies the request."""
        await self._evaluator.validate(attributes)

    def cache_key(self, _: Attributes) -> None:
        """Return None, which forbids caching: a policy's result may differ each time."""

    @cached_property
    def _evaluator(self) -> "PolicyEvaluator":
        from .policy_evaluator import PolicyEvaluator

        return PolicyEvaluator(self._settings, self._policies, self._bindings)


class MutatingAdmissionPolicy:
    """Mutates objects according to the bound policies."""

    name = "MutatingAdmissionPolicy"

    def __init__(self, settings: PolicySettings) -> None:
        self._settings = settings
        self._policies = CachedSummary(settings.objects, MUTATING, _as_list, settings.manifests)
        self._bindings = CachedSummary(
            settings.objects, MUTATING_BINDINGS, _as_list, settings.manifests
        )

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Match non-delete requests against the constraints of the bound policies."""
        if verb == "delete" or not self._policies.get() or not self._bindings.get():
            return False
        return self._mutator.handles(RequestTarget(verb, resource, subresource))

    async def admit(self, attributes: Attributes) -> None:
        """Mutate the object. Raises Forbidden if a policy fails."""
        await self._mutator.mutate(attributes)

    def cache_key(self, _: Attributes) -> None:
        """Return None, which forbids caching: a policy's result may differ each time."""

    @cached_property
    def _mutator(self) -> "PolicyMutator":
        from .policy_mutator import PolicyMutator

        return PolicyMutator(self._settings, self._policies, self._bindings)


def _as_list(trees: Iterable[Json]) -> list[Json]:
    return list(trees)
