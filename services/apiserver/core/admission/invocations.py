"""Finds the admission webhooks or policies whose rules match a request, and caches the result."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final, Protocol

from pybernetes.machinery.resource import Resource
from pybernetes.primitives.dataclass import dataclass

from .matching import Matcher, RequestTarget

STATIC: Final = "static"
"""An extra top-level key in the JSON of a static object. No stored object can have it."""


class HasMatcher(Protocol):
    """A webhook or a policy."""

    @property
    def matcher(self) -> Matcher:
        """The hook's rules and selectors."""
        ...

    @property
    def is_static(self) -> bool:
        """Whether it comes from a manifest file, and so also applies to exempt resources."""
        ...


@dataclass(frozen=True, slots=True)
class Invocation[H: HasMatcher]:
    """A webhook or policy whose rules match a request. Its selectors may still exclude it."""

    hook: H
    resource: Resource
    """The resource and version in which the hook receives the object."""


class HookIndex[H: HasMatcher]:
    """Webhooks or policies in the order in which they run."""

    def __init__(self, hooks: Sequence[H], is_exempt: Callable[[Resource], bool]) -> None:
        """`is_exempt` tells whether a resource bypasses all hooks except the static ones."""
        self._hooks = hooks
        self._is_exempt = is_exempt
        self._invocations: dict[RequestTarget, Sequence[Invocation[H]]] = {}

    def invocations(
        self, target: RequestTarget, equivalents: Callable[[RequestTarget], Sequence[Resource]]
    ) -> Sequence[Invocation[H]]:
        """Return the hooks whose rules match a request target; cached.

        `equivalents` returns the other versions and groups in which the same objects are served.
        """
        cached = self._invocations.get(target)
        if cached is None:
            cached = self._invocations[target] = tuple(self._matching(target, equivalents))
        return cached

    def _matching(
        self, target: RequestTarget, equivalents: Callable[[RequestTarget], Sequence[Resource]]
    ) -> Iterator[Invocation[H]]:
        is_exempt = self._is_exempt(target.resource)
        hooks = [hook for hook in self._hooks if hook.is_static or not is_exempt]
        others = equivalents(target) if hooks else ()
        for hook in hooks:
            resource = hook.matcher.matched(target, others)
            if resource is not None:
                yield Invocation(hook, resource)
