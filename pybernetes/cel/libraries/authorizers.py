"""The CEL authorizer library: `authorizer.group('apps').resource('deployments').check('get')`.

It is usable only where the variable `authorizer` is declared. That variable's value is an
`Authorizer`, and the value of `authorizer.requestResource` is a `ResourceCheck`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library/authz.go.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any, ClassVar, Final

from pybernetes.primitives.dataclass import dataclass

from ...machinery import names
from ..errors import EvaluationError
from ..overloads import (
    COST_PER_CHARACTER,
    Argument,
    Estimate,
    Library,
    Overload,
    bounded,
    ceil_multiply,
)
from ..types import BOOL, STRING, CelType, opaque

AUTHORIZER: Final = opaque("kubernetes.authorization.Authorizer")
PATH_CHECK: Final = opaque("kubernetes.authorization.PathCheck")
GROUP_CHECK: Final = opaque("kubernetes.authorization.GroupCheck")
RESOURCE_CHECK: Final = opaque("kubernetes.authorization.ResourceCheck")
DECISION: Final = opaque("kubernetes.authorization.Decision")

CHECK_COST: Final = 350_000
"""Chosen so that an expression can make at most two checks."""

# Parsing a selector is charged as building a list, with one requirement per two characters.
_LIST_COST: Final = 10
_REQUIREMENT_COST: Final = 50
_REQUIREMENT_LENGTH: Final = 2


@dataclass(frozen=True, slots=True)
class Decision:
    """An authorizer's decision."""

    cel_type: ClassVar[CelType] = DECISION

    allowed: bool
    reason: str = ""
    error: str = ""


@dataclass(frozen=True, slots=True)
class AccessCheck:
    """The attributes of an authorization check."""

    verb: str
    service_account: tuple[str, str] | None = None
    """Namespace and name; None for the requesting user."""
    path: str = ""
    """Set for a non-resource check."""
    group: str = ""
    resource: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    field_selector: str = ""
    label_selector: str = ""


@dataclass(frozen=True, slots=True)
class Authorizer:
    """The authorizer to call, and the subject to check.

    Any exception from `decide` other than an EvaluationError aborts the evaluation. So a caller
    with an asynchronous authorizer can record the check, resolve it, and evaluate again.
    """

    cel_type: ClassVar[CelType] = AUTHORIZER

    decide: Callable[[AccessCheck], Decision]
    service_account: tuple[str, str] | None = None


@dataclass(frozen=True, slots=True)
class PathCheck:
    """A check on a non-resource path."""

    cel_type: ClassVar[CelType] = PATH_CHECK

    authorizer: Authorizer
    path: str

    def check(self, verb: str) -> Decision:
        """Check whether the verb is allowed on the path."""
        return self.authorizer.decide(
            AccessCheck(verb, self.authorizer.service_account, path=self.path)
        )


@dataclass(frozen=True, slots=True)
class GroupCheck:
    """A check on an API group."""

    cel_type: ClassVar[CelType] = GROUP_CHECK

    authorizer: Authorizer
    group: str


@dataclass(frozen=True, slots=True)
class ResourceCheck:
    """A check on a resource or on one object."""

    cel_type: ClassVar[CelType] = RESOURCE_CHECK

    authorizer: Authorizer
    group: str
    resource: str
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    field_selector: str = ""
    label_selector: str = ""

    def check(self, verb: str) -> Decision:
        """Check whether the verb is allowed."""
        return self.authorizer.decide(
            AccessCheck(
                verb,
                self.authorizer.service_account,
                group=self.group,
                resource=self.resource,
                subresource=self.subresource,
                namespace=self.namespace,
                name=self.name,
                field_selector=self.field_selector,
                label_selector=self.label_selector,
            )
        )


def _service_account(authorizer: Authorizer, namespace: str, name: str) -> Authorizer:
    if names.dns1123_subdomain_errors(name):
        raise EvaluationError("Invalid service account name")
    if names.dns1123_label_errors(namespace):
        raise EvaluationError("Invalid service account namespace")
    return Authorizer(authorizer.decide, (namespace, name))


def _path(authorizer: Authorizer, path: str) -> PathCheck:
    if not path.strip():
        raise EvaluationError("path must not be empty")
    return PathCheck(authorizer, path)


def _resource(check: GroupCheck, resource: str) -> ResourceCheck:
    if not resource.strip():
        raise EvaluationError("resource must not be empty")
    return ResourceCheck(check.authorizer, check.group, resource)


def _setter(name: str, field: str, **costs: Any) -> Overload:
    """Return a member function that sets one field of a ResourceCheck."""

    def narrow(check: ResourceCheck, value: str) -> ResourceCheck:
        changes: dict[str, Any] = {field: value}
        return replace(check, **changes)

    return Overload(name, (RESOURCE_CHECK, STRING), RESOURCE_CHECK, narrow, member=True, **costs)


def _selector_cost(length: int) -> int:
    """Return the CEL cost of parsing a selector of `length` characters."""
    requirements = ceil_multiply(length, 1 / _REQUIREMENT_LENGTH)
    return bounded(
        _LIST_COST + ceil_multiply(length, COST_PER_CHARACTER) + requirements * _REQUIREMENT_COST
    )


def _selector_call_cost(_result: Any, _check: ResourceCheck, selector: str) -> int:
    """Return the actual cost of a call, which is charged during evaluation."""
    return _selector_cost(len(selector))


def _selector_estimate(_check: Argument, selector: Argument) -> Estimate:
    """Return the worst-case cost before evaluation, from the selector's maximum length."""
    return Estimate(_selector_cost(selector.size.most))


def _member(
    name: str,
    types: tuple[CelType, ...],
    result: CelType,
    function: Callable[..., Any],
    cost: int = 1,
) -> Overload:
    """Declare a CEL method. `types` lists the receiver's type, and then the arguments' types."""
    return Overload(name, types, result, function, member=True, cost=cost)


AUTHORIZERS: Final = Library(
    (
        _member("path", (AUTHORIZER, STRING), PATH_CHECK, _path),
        _member("group", (AUTHORIZER, STRING), GROUP_CHECK, GroupCheck),
        _member("serviceAccount", (AUTHORIZER, STRING, STRING), AUTHORIZER, _service_account),
        _member("resource", (GROUP_CHECK, STRING), RESOURCE_CHECK, _resource),
        _setter("subresource", "subresource"),
        _setter("namespace", "namespace"),
        _setter("name", "name"),
        _setter(
            "fieldSelector", "field_selector", cost=_selector_call_cost, estimate=_selector_estimate
        ),
        _setter(
            "labelSelector", "label_selector", cost=_selector_call_cost, estimate=_selector_estimate
        ),
        _member("check", (PATH_CHECK, STRING), DECISION, PathCheck.check, cost=CHECK_COST),
        _member("check", (RESOURCE_CHECK, STRING), DECISION, ResourceCheck.check, cost=CHECK_COST),
        _member("allowed", (DECISION,), BOOL, lambda decision: decision.allowed),
        _member("errored", (DECISION,), BOOL, lambda decision: bool(decision.error)),
        _member("error", (DECISION,), STRING, lambda decision: decision.error),
        _member("reason", (DECISION,), STRING, lambda decision: decision.reason),
    ),
    types=(AUTHORIZER, PATH_CHECK, GROUP_CHECK, RESOURCE_CHECK, DECISION),
)
