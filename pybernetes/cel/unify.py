"""Decides for the checker whether one type is assignable to another, and infers type parameters.

A type parameter stands for a type that is not known yet, such as `A` in `list(A)`. It is bound to a
type when the two are first compared, and may later be widened, for example to `dyn`.

Source: cel-go checker/types.go.
"""

from collections.abc import Iterable
from operator import is_

from .types import DYN, CelType

_NULLABLE = frozenset(("optional", "opaque", "object", "duration", "timestamp", "null"))
"""Kinds whose values may be null."""


class Bindings:
    """The current substitutions of type parameters."""

    def __init__(self) -> None:
        self.bound: dict[str, CelType] = {}
        self.trail: list[tuple[str, CelType | None]] = []
        """Previous bindings, for rolling back a failed unification."""
        self.fresh = 0

    def new(self) -> CelType:
        """Return a fresh type variable, e.g. for the items of `[]`."""
        self.fresh += 1
        return CelType("parameter", f"_var{self.fresh - 1}")

    def instance(self, types: Iterable[CelType]) -> list[CelType]:
        """Instantiate a signature with fresh type variables."""
        fresh: dict[str, CelType] = {}

        def renew(kind: CelType) -> CelType:
            if kind.kind == "parameter":
                if kind.name not in fresh:
                    fresh[kind.name] = self.new()
                return fresh[kind.name]
            return (
                _with_parameters(kind, tuple(map(renew, kind.parameters)))
                if kind.parameters
                else kind
            )

        return [renew(kind) for kind in types]

    def resolved(self, kind: CelType, *, final: bool = False) -> CelType:
        """Substitute a type's bound parameters; unbound ones become `dyn` if `final`."""
        while kind.kind == "parameter":
            bound = self.bound.get(kind.name)
            if bound is None:
                return DYN if final else kind
            kind = bound
        if not kind.parameters:
            return kind
        return _with_parameters(
            kind, tuple([self.resolved(parameter, final=final) for parameter in kind.parameters])
        )

    def fits(self, actual: Iterable[CelType], expected: Iterable[CelType]) -> bool:
        """Return whether the types are assignable to the expected ones; if so, bind parameters."""
        self.trail.clear()
        if all(map(self._fits, actual, expected)):
            return True
        for name, bound in reversed(self.trail):
            if bound is None:
                del self.bound[name]
            else:
                self.bound[name] = bound
        return False

    def _bind(self, name: str, kind: CelType) -> None:
        self.trail.append((name, self.bound.get(name)))
        self.bound[name] = kind

    def _fits(self, left: CelType, right: CelType) -> bool:
        if right.kind == "parameter":
            fits, was_bound = self._try_bind(left, right)
            if fits or was_bound:
                return fits
        if left.kind == "parameter":
            fits, _ = self._try_bind(right, left)
            return fits
        if left.kind in ("dyn", "error") or right.kind in ("dyn", "error"):
            return True
        if left.kind == "null":
            return right.kind in _NULLABLE
        if right.kind == "null":
            return left.kind in _NULLABLE
        if left.kind != right.kind or left.kind == "type":
            return left.kind == right.kind
        if len(left.parameters) != len(right.parameters) or left.name != right.name:
            return False
        return all(map(self._fits, left.parameters, right.parameters))

    def _try_bind(self, kind: CelType, parameter: CelType) -> tuple[bool, bool]:
        """Return whether a parameter can bind to a type, and whether it was already bound."""
        if kind == parameter:
            return True, True
        bound = self.bound.get(parameter.name)
        if bound is None:
            free = not self._occurs(parameter, kind)
            if free:
                self._bind(parameter.name, kind)
            return free, False
        if kind == bound:
            return True, True
        if not self._fits(kind, bound):
            return False, True
        general = more_general(kind, bound)
        if not self._occurs(parameter, general):
            self._bind(parameter.name, general)
        return True, True

    def _occurs(self, parameter: CelType, within: CelType) -> bool:
        """Whether a type contains the parameter, which binding it would make infinite."""
        if within.kind == "parameter":
            if within == parameter:
                return True
            bound = self.bound.get(within.name)
            return bound is not None and self._occurs(parameter, bound)
        return any(self._occurs(parameter, inner) for inner in within.parameters)


def _with_parameters(kind: CelType, parameters: tuple[CelType, ...]) -> CelType:
    if parameters == kind.parameters and all(map(is_, parameters, kind.parameters)):
        return kind
    return CelType(kind.kind, kind.name, parameters, kind.size_max, kind.fields, kind.keys)


def more_general(left: CelType, right: CelType) -> CelType:
    """Return the less specific of two compatible types."""
    return left if _at_most_as_specific(left, right) else right


def _at_most_as_specific(left: CelType, right: CelType) -> bool:
    if left.kind in ("dyn", "parameter"):
        return True
    if right.kind in ("dyn", "parameter") or left.kind != right.kind:
        return False
    if left.kind == "type":
        return True
    if left.name != right.name or len(left.parameters) != len(right.parameters):
        return False
    return all(map(_at_most_as_specific, left.parameters, right.parameters))
