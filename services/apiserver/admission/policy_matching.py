"""Finds the policies, bindings and params that match a request, and their CEL variables.

A policy is evaluated once for each *case*: one of its bindings, with one of that binding's param
objects.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/generic.
"""

from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any

from pybernetes.machinery import errors
from pybernetes.machinery.errors import Quoted
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass

from ..core import trees
from ..core.admission.invocations import Invocation
from ..core.admission.matching import Matcher, RequestTarget, in_namespace, namespace_labels
from ..core.admission.policies.hooks import Binding, Hook, Hooks
from ..core.admission.policies.mutating import MutatingPolicy
from ..core.admission.policies.params import ParamFault, params_of
from ..core.admission.policies.validating import ValidatingPolicy
from ..core.auth.review_rules import is_review
from ..core.watching.selection import Selection
from ..core.webhooks.reviews import resource_fields, user_info
from ..core.writing import versions
from ..storage import paths
from ..writing.admission_chain import Attributes
from ..writing.decision_runner import run_decision
from ..writing.namespaces import NAMESPACES
from .namespace_lifecycle import namespace_of
from .policy_authorizer import AuthorizerChecks
from .policy_settings import PolicySettings
from .summary import CachedSummary
from .version_converter import VersionConverter


@dataclass(frozen=True, slots=True)
class Case[P: (ValidatingPolicy, MutatingPolicy)]:
    """A policy with one binding and one param object."""

    hook: Hook[P]
    binding: Binding | None
    """None if the policy itself is misconfigured."""
    resource: Resource
    """The request's resource, in the version that the policy matches."""
    param: Json | None = None
    fault: str = ""
    """Why the params could not be resolved."""


class Cases[P: (ValidatingPolicy, MutatingPolicy)]:
    """Policy matching shared by validating and mutating policies."""

    _compile_policy: Callable[[Json], P]
    """Compiles one policy; each subclass sets it."""

    def __init__(
        self,
        settings: PolicySettings,
        policies: CachedSummary[list[Json]],
        bindings: CachedSummary[list[Json]],
    ) -> None:
        self.settings = settings
        self._policies = policies
        self._bindings = bindings
        self.converter = VersionConverter(settings.resources)
        """Also finds the equivalent API versions of a resource."""
        self._compiled_generation: tuple[int, int] | None = None
        """The change counters of the policies and bindings from which `_hooks` was built."""
        self._hooks: Hooks[P] | None = None
        crd_listeners = settings.resources.custom.listeners
        crd_listeners.append(lambda before, after: self._invalidate())

    def _invalidate(self) -> None:
        """Drop the cached matches, because the served versions of a resource may have changed."""
        self._hooks = None

    def handles(self, target: RequestTarget) -> bool:
        """Return whether any policy matches the verb, resource and subresource.

        None matches a review, so that a broken policy cannot block authorization.
        """
        return not is_review(target.resource) and bool(self._invocations(target))

    def _invocations(self, target: RequestTarget) -> Sequence[Invocation[Hook[P]]]:
        """Return the policies whose rules match; they are compiled again after any change."""
        generation = (self._policies.changes, self._bindings.changes)
        if self._hooks is None or generation != self._compiled_generation:
            self._hooks = Hooks(self._policies.get(), self._bindings.get(), self._compile_policy)
            self._compiled_generation = generation
        return self._hooks.invocations(target, self.converter.equivalents)

    async def matching_cases(self, attributes: Attributes) -> AsyncIterator[Case[P]]:
        """Yield every (policy, binding, param) combination that matches a request."""
        target = RequestTarget(attributes.verb, attributes.resource, attributes.subresource)
        for invocation in self._invocations(target):
            hook = invocation.hook
            if not await self._matches_names_and_selectors(hook.matcher, target, attributes):
                continue
            param_resource = self._param_resource(hook.param_kind)
            if param_resource is None and hook.param_kind is not None:
                group_version = hook.param_kind.get("apiVersion")
                kind_text = f"{group_version}, Kind={hook.param_kind.get('kind')}"
                reason = f"failed to find resource referenced by paramKind: '{kind_text}'"
                yield Case(hook, binding=None, resource=invocation.resource, fault=reason)
                continue
            for binding in hook.bindings:
                if not await self._binding_matches(binding, target, attributes):
                    continue
                namespace = _namespace(attributes)
                find_params = partial(
                    params_of, param_resource, binding.param_ref, namespace, self._param_objects
                )
                try:
                    # Finding them may need a conversion webhook.
                    params = await run_decision(find_params)
                except ParamFault as error:
                    yield Case(hook, binding, invocation.resource, fault=str(error))
                    continue
                for param in params:
                    yield Case(hook, binding, invocation.resource, param)

    async def _binding_matches(
        self, binding: Binding, target: RequestTarget, attributes: Attributes
    ) -> bool:
        """Return whether a request matches a binding's `matchResources`, if it has any."""
        if binding.matcher is None:
            return True
        equivalents = self.converter.equivalents(target)
        if not binding.matcher.matched(target, equivalents, _name(attributes)):
            return False
        return await self._matches_names_and_selectors(binding.matcher, target, attributes)

    async def _matches_names_and_selectors(
        self, matcher: Matcher, target: RequestTarget, attributes: Attributes
    ) -> bool:
        """Return whether the request also matches the resource names and selectors."""
        if matcher.has_names:
            equivalents = self.converter.equivalents(target)
            if not matcher.matched(target, equivalents, _name(attributes)):
                return False
        if not matcher.namespaces.is_everything and in_namespace(target):
            name = attributes.namespace or attributes.name  # the object may be a Namespace
            namespace = await namespace_of(self.settings.objects, name)
            if not matcher.namespaces.matches(namespace_labels(target, attributes.new, namespace)):
                return False
        return matcher.selects(attributes.new, attributes.old)

    def _param_resource(self, kind: Json | None) -> Resource | None:
        """Return the resource of a policy's paramKind; None if it is unset or not served."""
        if kind is None:
            return None
        group, _, version = (kind.get("apiVersion") or "").rpartition("/")
        resource_type = self.settings.resources.by_kind(group, version, kind.get("kind") or "")
        return resource_type.resource if resource_type is not None else None

    def _param_objects(self, resource: Resource, namespace: str, name: str) -> Iterator[Json]:
        """Yield the cached param objects of a resource. An empty namespace or name matches all."""
        resource_type = self.converter.served(resource)
        cache = self.settings.objects.of(versions.stored_as(resource_type))
        prefix = paths.collection(versions.stored_as(resource_type), namespace)
        for entry in cache.select(prefix, Selection(namespace, name)):
            yield versions.from_storage(entry.tree(), resource_type)

    async def shared_variables(self, attributes: Attributes, checks: AuthorizerChecks) -> Json:
        """Return the variables that are the same for all policies."""
        namespace = None
        if attributes.namespace:
            namespace = await namespace_of(self.settings.objects, attributes.namespace)
            if namespace is None:
                raise errors.not_found(NAMESPACES, attributes.namespace)
        return {"namespaceObject": namespace, **checks.variables}

    async def variables(
        self, case: Case[P], attributes: Attributes, shared_variables: Json
    ) -> Json:
        """Return the CEL variables for a policy's expressions."""
        return await run_decision(partial(self._variables, case, attributes, shared_variables))

    def _variables(self, case: Case[P], attributes: Attributes, shared_variables: Json) -> Json:
        resource = case.resource
        subresource = attributes.subresource
        namespace = _namespace(attributes)
        new = self.converter.convert(attributes.new, subresource, attributes.resource, resource)
        old = self.converter.convert(attributes.old, subresource, attributes.resource, resource)
        return {
            **shared_variables,
            "object": self.converter.with_nulls(new, subresource, resource),
            "oldObject": self.converter.with_nulls(old, subresource, resource, is_old=True),
            "params": case.param,
            "request": {
                # `kind` and `resource` describe the version that the policy matches. `requestKind`
                # and `requestResource` describe the version that the client sent.
                **resource_fields(
                    resource, self.converter.kind_of(resource, subresource), subresource
                ),
                **resource_fields(
                    attributes.resource,
                    self.converter.kind_of(attributes.resource, subresource),
                    subresource,
                    prefix="request",
                ),
                "name": _name(attributes),
                **({"namespace": namespace} if namespace else {}),
                "operation": attributes.verb.upper(),
                "userInfo": user_info(attributes.user),
                "dryRun": attributes.dry_run,
                "options": attributes.options,
            },
        }


def misconfiguration_message(case: Case[Any]) -> str:
    """Return the error message for a misconfigured policy or binding."""
    subject = "policy" if case.binding is None else "binding"
    return f"failed to configure {subject}: {case.fault}"


def refusal(
    attributes: Attributes,
    detail: str,
    causes: Iterable[str],
    reason: str,
    code: int,
    full_message: str = "",
) -> Quoted:
    """Return an ApiError that rejects a request with a custom reason and status code.

    The message is that of a Forbidden error with `detail`, unless `full_message` replaces it.
    """
    status = attributes.forbidden(detail).to_status()
    details = {**status.get("details", {}), "causes": [{"message": text} for text in causes]}
    message = full_message or status["message"]
    return Quoted(
        {**status, "message": message, "reason": reason, "code": code, "details": details}
    )


def _name(attributes: Attributes) -> str:
    """Return the name of an object, which may have been generated by now."""
    return attributes.name or trees.name_of(attributes.new)


def _namespace(attributes: Attributes) -> str:
    """Return the request's namespace; for a Namespace object, its own name."""
    resource = attributes.resource
    is_namespace = (resource.group, resource.plural) == ("", NAMESPACES.plural)
    return _name(attributes) if is_namespace else attributes.namespace
