"""Decides for the checker whether one type is assignable to another, and infers type parameters.

A type parameter stands for a type that is not known yet, such as `A` in `list(A)`. It is bound to a
type when the two are first compared, and may later be widened, for example to `dyn`.

For example, `[1] + [dyn(2)]` is checked against the signature `(list(A), list(A))`. The first
argument binds `A` to `int`, and the second widens it to `dyn`.

The word "parameter" has two uses. A `CelType` whose `kind` is "parameter" is such an unknown, also
called a type variable. A type's `parameters` are the types inside it, such as `int` in `list(int)`.

Source: cel-go checker/types.go.
"""

from collections.abc import Iterable
from operator import is_

from .types import DYN, CelType

_NULLABLE_KINDS = frozenset(("optional", "opaque", "object", "duration", "timestamp", "null"))
"""Kinds whose values may be null."""


class Bindings:
    """The current substitutions of type parameters."""

    def __init__(self) -> None:
        self.bound: dict[str, CelType] = {}
        self._undo_log: list[tuple[str, CelType | None]] = []
        """Previous bindings, for rolling back a failed unification."""
        self._variable_count = 0

    def new_variable(self) -> CelType:
        """Return a fresh type variable, e.g. for the items of `[]`."""
        self._variable_count += 1
        return CelType("parameter", f"_var{self._variable_count - 1}")

    def with_new_variables(self, types: Iterable[CelType]) -> list[CelType]:
        """Return a signature's types with a new type variable for each of its type parameters.

        That keeps the `A` of one call apart from the `A` of another.
        """
        fresh: dict[str, CelType] = {}

        def renew(type_: CelType) -> CelType:
            if type_.kind == "parameter":
                if type_.name not in fresh:
                    fresh[type_.name] = self.new_variable()
                return fresh[type_.name]
            return (
                _with_parameters(type_, tuple(map(renew, type_.parameters)))
                if type_.parameters
                else type_
            )

        return [renew(type_) for type_ in types]

    def resolved(self, type_: CelType, *, unbound_as_dyn: bool = False) -> CelType:
        """Return a type with each bound type variable replaced by its binding."""
        while type_.kind == "parameter":
            bound = self.bound.get(type_.name)
            if bound is None:
                return DYN if unbound_as_dyn else type_
            type_ = bound
        if not type_.parameters:
            return type_
        return _with_parameters(
            type_,
            tuple(
                [
                    self.resolved(parameter, unbound_as_dyn=unbound_as_dyn)
                    for parameter in type_.parameters
                ]
            ),
        )

    def fits(self, actual: Iterable[CelType], expected: Iterable[CelType]) -> bool:
        """Return whether the types are assignable to the expected ones; if so, bind parameters."""
        self._undo_log.clear()
        if all(map(self._fits, actual, expected)):
            return True
        for name, bound in reversed(self._undo_log):
            if bound is None:
                del self.bound[name]
            else:
                self.bound[name] = bound
        return False

    def _bind(self, name: str, type_: CelType) -> None:
        self._undo_log.append((name, self.bound.get(name)))
        self.bound[name] = type_

    def _fits(self, left: CelType, right: CelType) -> bool:
        """Return whether two types are compatible, binding the parameters of either as needed."""
        if right.kind == "parameter":
            fits, was_bound = self._try_bind(left, right)
            if fits or was_bound:
                return fits
            # `right` is unbound, but occurs within `left`. Binding `left` may still work.
        if left.kind == "parameter":
            fits, _ = self._try_bind(right, left)
            return fits
        # `dyn` is checked at run time, and "error" is the type of an already reported mistake.
        if left.kind in ("dyn", "error") or right.kind in ("dyn", "error"):
            return True
        if left.kind == "null":
            return right.kind in _NULLABLE_KINDS
        if right.kind == "null":
            return left.kind in _NULLABLE_KINDS
        # Different kinds never fit. Types used as values always do: `type(1) == type("a")`.
        if left.kind != right.kind or left.kind == "type":
            return left.kind == right.kind
        if len(left.parameters) != len(right.parameters) or left.name != right.name:
            return False
        return all(map(self._fits, left.parameters, right.parameters))

    def _try_bind(self, type_: CelType, variable: CelType) -> tuple[bool, bool]:
        """Bind a variable to a type, or widen its binding. Return `(fits, was_bound_before)`."""
        if type_ == variable:
            return True, True
        current = self.bound.get(variable.name)
        if current is None:
            can_bind = not self._occurs(variable, type_)
            if can_bind:
                self._bind(variable.name, type_)
            return can_bind, False
        if type_ == current:
            return True, True
        if not self._fits(type_, current):
            return False, True
        general = more_general(type_, current)
        if not self._occurs(variable, general):
            self._bind(variable.name, general)
        return True, True

    def _occurs(self, variable: CelType, within: CelType) -> bool:
        """Return whether a type contains the variable, as `list(A)` contains `A`.

        Binding the variable to such a type would make it infinite.
        """
        if within.kind == "parameter":
            if within == variable:
                return True
            bound = self.bound.get(within.name)
            return bound is not None and self._occurs(variable, bound)
        return any(self._occurs(variable, inner) for inner in within.parameters)


def _with_parameters(type_: CelType, parameters: tuple[CelType, ...]) -> CelType:
    """Return `type_` with other inner types; the same object if they are the same objects."""
    if parameters == type_.parameters and all(map(is_, parameters, type_.parameters)):
        return type_
    return CelType(type_.kind, type_.name, parameters, type_.size_max, type_.fields, type_.keys)


def more_general(left: CelType, right: CelType) -> CelType:
    """Return the less specific of two compatible types."""
    return left if _at_most_as_specific(left, right) else right


def _at_most_as_specific(left: CelType, right: CelType) -> bool:
    """Return whether `left` is as general as `right` or more, like `list(dyn)` and `list(int)`."""
    if left.kind in ("dyn", "parameter"):
        return True
    if right.kind in ("dyn", "parameter") or left.kind != right.kind:
        return False
    if left.kind == "type":
        return True
    if left.name != right.name or len(left.parameters) != len(right.parameters):
        return False
    return all(map(_at_most_as_specific, left.parameters, right.parameters))
