"""A compiled MutatingAdmissionPolicy.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/mutating.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from pybernetes.cel.types import BOOL
from pybernetes.cel.values import Object
from pybernetes.machinery import patch as patches
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import apply, shapes, typed
from pybernetes.schema.shapes import ATOMIC, Shape
from pybernetes.schema.types import Type

from ... import trees
from ...rules.expressions import CONDITIONS_BUDGET, Compiler, Expression, Fault, Run, is_met

Values = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Mutation:
    """One mutation: a JSON patch or apply configuration expression."""

    expression: Expression
    is_patch: bool


class MutatingPolicy:
    """The compiled variables, match conditions and mutations of a policy."""

    def __init__(self, policy: Json) -> None:
        spec = trees.members(policy, "spec")
        compiler = Compiler(params=spec.get("paramKind") is not None)
        for variable in trees.items(spec, "variables"):
            compiler.define(variable["name"], variable["expression"])
        self.ignores_faults = spec.get("failurePolicy") == "Ignore"
        self.is_reinvocable = spec.get("reinvocationPolicy") == "IfNeeded"
        self._variables = compiler.variables
        self._conditions = {
            each["name"]: compiler.compile(each["expression"], (BOOL,))
            for each in trees.items(spec, "matchConditions")
        }
        self.mutations = [_mutation(compiler, each) for each in trees.items(spec, "mutations")]

    def matches_conditions(self, values: Values) -> bool:
        """Return whether the match conditions are met. Raises Fault."""
        run = Run({**values, "namespaceObject": None}, self._variables, CONDITIONS_BUDGET)
        return is_met(self._conditions, run, ignores_faults=self.ignores_faults)

    def changed(self, mutation: Mutation, values: Values, type_: Type) -> Json:
        """Apply one mutation to `values["object"]` and return the result. Raises Fault."""
        if mutation.expression.program is None:
            raise Fault(mutation.expression.fault)
        value = Run(values, self._variables).value(mutation.expression)
        return (_patched if mutation.is_patch else _applied)(values["object"], value, type_)


def _mutation(compiler: Compiler, mutation: Json) -> Mutation:
    is_patch = mutation.get("patchType") == "JSONPatch"
    text = mutation["jsonPatch" if is_patch else "applyConfiguration"]["expression"]
    return Mutation(compiler.mutation(text, is_patch=is_patch), is_patch)


def _patched(obj: Json, operations: list[Any], _: Type) -> Json:
    """Apply a JSON patch. If a `test` operation fails, return the object unchanged."""
    patch_operations = []
    for operation in operations:
        _check_names(operation.get("value"), "Object", is_root=False)
        patch_operations.append({key: plain(value) for key, value in operation.items()})
    try:
        changed: Json = patches.apply_json_patch(obj, patch_operations)
    except patches.FailedTest:
        return obj
    except ApiError as error:
        raise Fault(f"JSON Patch: {error.message}") from None
    return changed


def _applied(obj: Json, config: Object, type_: Type) -> Json:
    """Merge an apply configuration into an object."""
    _check_names(config, "Object")
    patch = {**plain(config), "apiVersion": obj.get("apiVersion"), "kind": obj.get("kind")}
    if faults := typed.faults(type_, patch):
        message = f"failed to convert patch object to typed object: {typed.listed(faults)}"
        raise Fault(f"error applying patch: {message}")
    shape = shapes.of_type(type_)
    if atomics := [*_atomics(shape, patch, "")]:
        atomics_text = ", ".join(atomics)
        raise Fault(
            "error applying patch: invalid ApplyConfiguration: may not mutate atomic arrays, maps "
            f"or structs: {atomics_text}"
        )
    try:
        changed: Json = apply.merge(shape, obj, patch)
    except ValueError as error:
        raise Fault(f"error applying patch: failed to merge patch: {error}") from None
    return changed


def _atomics(shape: Shape, value: Any, path: str) -> Iterator[str]:
    """Yield the paths of atomic lists, maps and structs, which a mutation would replace whole."""
    if not isinstance(value, dict | list):
        return
    if shape.is_open:
        shape = shapes.resolved(shape, value)
    if shape is ATOMIC:
        yield path
    elif isinstance(value, dict):
        for key, part in value.items():
            yield from _atomics(shape.at(key), part, f"{path}.{key}")
    elif shape.items is not None:
        for index, part in enumerate(value):
            yield from _atomics(shape.items, part, f"{path}[{index}]")


def _check_names(value: Any, path: str, *, is_root: bool = True) -> None:
    """Raise Fault if an object's type name does not match its field path."""
    errors = [*_misnamed(value, path if is_root else None)]
    if errors:
        raise Fault(f"type mismatch: {chr(10).join(errors)}")


def _misnamed(value: Any, path: str | None) -> Iterator[str]:
    if isinstance(value, Object):
        name = value.cel_type.name
        if path is None:
            path = name
        if name != path:
            yield (
                f'unexpected type name "{name}", expected "{path}", which matches field name path '
                "from root Object type"
            )
        for key, part in value.items():
            yield from _misnamed(part, f"{path}.{key}")
    elif isinstance(value, dict | list):
        for part in value.values() if isinstance(value, dict) else value:
            yield from _misnamed(part, path)


def plain(value: Any) -> Any:
    """Convert a CEL value to JSON. Raises Fault if JSON cannot represent it."""
    if isinstance(value, dict):
        return {key: plain(part) for key, part in value.items()}
    if isinstance(value, list):
        return [plain(part) for part in value]
    if value is None or isinstance(value, bool | int | float | str):
        return value
    raise Fault(f"a value of type {type(value).__name__} cannot be part of an object")
