"""Parsed admission policies and their bindings, indexed by the requests that they match.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/generic.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from typing import Final

from pybernetes.machinery.resource import Json, Resource

from ... import trees
from ..invocations import STATIC, HookIndex
from ..matching import Matcher

_EXEMPT: Final = ("mutatingadmissionpolic", "validatingadmissionpolic")
"""Prefixes of resource names. They end at "polic" to match "policies" and "policybindings"."""


class Binding:
    """A parsed policy binding: its paramRef, validation actions and matchResources."""

    def __init__(self, tree: Json) -> None:
        self.name = trees.name_of(tree)
        self.param_ref: Json | None = trees.at(tree, "spec.paramRef")
        self.actions: list[str] = trees.list_at(tree, "spec.validationActions")
        resources = trees.at(tree, "spec.matchResources")
        self.matcher = None if resources is None else Matcher(resources)


class Hook[E]:
    """A policy with all its bindings. `E` is the compiled policy: validating or mutating."""

    def __init__(self, tree: Json, bindings: Sequence[Binding], make: Callable[[Json], E]) -> None:
        self.name = trees.name_of(tree)
        self.param_kind: Json | None = trees.at(tree, "spec.paramKind")
        self.ignores_faults = trees.at(tree, "spec.failurePolicy") == "Ignore"
        self.matcher = Matcher(trees.dict_at(tree, "spec.matchConstraints"))
        self.is_static = STATIC in tree
        self.bindings = bindings
        self._tree = tree
        self._compile = make

    @cached_property
    def policy(self) -> E:
        """The compiled policy, built lazily on the first request."""
        return self._compile(self._tree)


class Hooks[E](HookIndex[Hook[E]]):
    """The policies that have a binding. The base class finds those that match a request."""

    def __init__(
        self, policies: Iterable[Json], bindings: Iterable[Json], make: Callable[[Json], E]
    ) -> None:
        """Pair the policies with their bindings. `make` compiles a policy.

        A static policy can only be bound by a static binding.
        """
        bound: dict[tuple[str, bool], list[Binding]] = {}  # by (policy name, is static)
        for tree in bindings:
            key = trees.text_at(tree, "spec.policyName"), STATIC in tree
            bound.setdefault(key, []).append(Binding(tree))
        hooks = []
        for tree in policies:
            key = trees.name_of(tree), STATIC in tree
            if key in bound:
                hooks.append(Hook(tree, bound[key], make))
        super().__init__(hooks, _is_exempt)


def _is_exempt(resource: Resource) -> bool:
    """Return whether a resource bypasses policies, so that a broken policy can be fixed."""
    group = "admissionregistration.k8s.io"
    return resource.group == group and resource.plural.startswith(_EXEMPT)
