"""Type assignability, and unification of type parameters. Source: cel-go checker/types.go."""

from collections.abc import Iterable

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
            return _with(kind, tuple(map(renew, kind.parameters))) if kind.parameters else kind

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
        return _with(kind, tuple([self.resolved(one, final=final) for one in kind.parameters]))

    def fits(self, actual: Iterable[CelType], expected: Iterable[CelType]) -> bool:
        """Return whether the given types are assignable to the expected ones, binding
        parameters.
        """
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

    def _fits(self, one: CelType, other: CelType) -> bool:
        if other.kind == "parameter":
            valid, bound = self._try_bind(one, other)
            if valid or bound:
                return valid
        if one.kind == "parameter":
            return self._try_bind(other, one)[0]
        if one.kind in ("dyn", "error") or other.kind in ("dyn", "error"):
            return True
        if one.kind == "null" or other.kind == "null":
            return (other if one.kind == "null" else one).kind in _NULLABLE
        if one.kind != other.kind or one.kind == "type":
            return one.kind == other.kind
        if len(one.parameters) != len(other.parameters) or one.name != other.name:
            return False
        return all(map(self._fits, one.parameters, other.parameters))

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
        if within.kind == "parameter":
            if within == parameter:
                return True
            bound = self.bound.get(within.name)
            return bound is not None and self._occurs(parameter, bound)
        return any(self._occurs(parameter, one) for one in within.parameters)


def _with(kind: CelType, parameters: tuple[CelType, ...]) -> CelType:
    if parameters == kind.parameters and all(map(_is, parameters, kind.parameters)):
        return kind
    return CelType(kind.kind, kind.name, parameters, kind.size_max, kind.fields, kind.keys)


def _is(one: object, other: object) -> bool:
    return one is other


def more_general(one: CelType, other: CelType) -> CelType:
    """Return the less specific of two compatible types."""
    return one if _at_most_as_specific(one, other) else other


def _at_most_as_specific(one: CelType, other: CelType) -> bool:
    if one.kind in ("dyn", "parameter"):
        return True
    if other.kind in ("dyn", "parameter") or one.kind != other.kind:
        return False
    if one.kind == "type":
        return True
    if one.name != other.name or len(one.parameters) != len(other.parameters):
        return False
    return all(map(_at_most_as_specific, one.parameters, other.parameters))
