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
"""The CEL variables of a request, such as `object` and `params`."""


@dataclass(frozen=True, slots=True)
class Mutation:
    """One mutation: a JSON patch or apply configuration expression."""

    expression: Expression
    is_patch: bool


class MutatingPolicy:
    """The compiled variables, match conditions and mutations of a policy."""

    def __init__(self, policy: Json) -> None:
        spec = trees.dict_at(policy, "spec")
        compiler = Compiler(params=spec.get("paramKind") is not None)
        for variable in trees.list_at(spec, "variables"):
            compiler.define(variable["name"], variable["expression"])
        self.ignores_faults = spec.get("failurePolicy") == "Ignore"
        self.is_reinvocable = spec.get("reinvocationPolicy") == "IfNeeded"
        self._variables = compiler.variables
        self._conditions = {
            condition["name"]: compiler.compile(condition["expression"], (BOOL,))
            for condition in trees.list_at(spec, "matchConditions")
        }
        self.mutations = [
            _compile_mutation(compiler, mutation) for mutation in trees.list_at(spec, "mutations")
        ]

    def matches_conditions(self, values: Values) -> bool:
        """Return whether the match conditions are met. Raises Fault."""
        run = Run({**values, "namespaceObject": None}, self._variables, CONDITIONS_BUDGET)
        return is_met(self._conditions, run, ignores_faults=self.ignores_faults)

    def changed(self, mutation: Mutation, values: Values, type_: Type) -> Json:
        """Apply one mutation to `values["object"]` and return the result. Raises Fault."""
        if mutation.expression.program is None:  # it did not compile
            raise Fault(mutation.expression.fault)
        value = Run(values, self._variables).value(mutation.expression)
        if mutation.is_patch:
            return _apply_json_patch(values["object"], value)
        return _apply_configuration(values["object"], value, type_)


def _compile_mutation(compiler: Compiler, mutation: Json) -> Mutation:
    is_patch = mutation.get("patchType") == "JSONPatch"
    text = mutation["jsonPatch" if is_patch else "applyConfiguration"]["expression"]
    return Mutation(compiler.mutation(text, is_patch=is_patch), is_patch)


def _apply_json_patch(obj: Json, operations: list[Any]) -> Json:
    """Apply a JSON patch. If a `test` operation fails, return the object unchanged."""
    patch_operations = []
    for operation in operations:
        _check_type_names(operation.get("value"), path=None)
        patch_operations.append({key: to_json(value) for key, value in operation.items()})
    try:
        changed: Json = patches.apply_json_patch(obj, patch_operations)
    except patches.FailedTest:
        return obj
    except ApiError as error:
        raise Fault(f"JSON Patch: {error.message}") from None
    return changed


def _apply_configuration(obj: Json, config: Object, type_: Type) -> Json:
    """Merge an apply configuration into an object."""
    _check_type_names(config, path="Object")
    patch = {**to_json(config), "apiVersion": obj.get("apiVersion"), "kind": obj.get("kind")}
    if faults := typed.faults(type_, patch):
        message = f"failed to convert patch object to typed object: {typed.listed(faults)}"
        raise Fault(f"error applying patch: {message}")
    shape = shapes.of_type(type_)
    if atomic_paths := [*_atomic_paths(shape, patch, "")]:
        atomics_text = ", ".join(atomic_paths)
        raise Fault(
            "error applying patch: invalid ApplyConfiguration: may not mutate atomic arrays, maps "
            f"or structs: {atomics_text}"
        )
    try:
        changed: Json = apply.merge(shape, obj, patch)
    except ValueError as error:
        raise Fault(f"error applying patch: failed to merge patch: {error}") from None
    return changed


def _atomic_paths(shape: Shape, value: Any, path: str) -> Iterator[str]:
    """Yield the paths of atomic lists, maps and structs, which a mutation would replace whole."""
    if not isinstance(value, dict | list):
        return
    if shape.is_open:  # without a schema, a list is atomic and an object is not
        shape = shapes.resolved(shape, value)
    if shape is ATOMIC:
        yield path
    elif isinstance(value, dict):
        for key, child in value.items():
            yield from _atomic_paths(shape.at(key), child, f"{path}.{key}")
    elif shape.items is not None:
        for index, child in enumerate(value):
            yield from _atomic_paths(shape.items, child, f"{path}[{index}]")


def _check_type_names(value: Any, *, path: str | None) -> None:
    """Raise Fault if the type name of a CEL object, such as `Object.spec`, is not its field path.

    If `path` is None, the outermost object may have any name.
    """
    errors = list(_type_name_errors(value, path))
    if errors:
        raise Fault("type mismatch: " + "\n".join(errors))


def _type_name_errors(value: Any, path: str | None) -> Iterator[str]:
    if isinstance(value, Object):
        name = value.cel_type.name
        if path is None:
            path = name
        if name != path:
            yield (
                f'unexpected type name "{name}", expected "{path}", which matches field name path '
                "from root Object type"
            )
        for key, child in value.items():
            yield from _type_name_errors(child, f"{path}.{key}")
    elif isinstance(value, dict | list):
        children = value.values() if isinstance(value, dict) else value
        for child in children:
            yield from _type_name_errors(child, path)


def to_json(value: Any) -> Any:
    """Convert a CEL value to JSON. Raises Fault if JSON cannot represent it."""
    if isinstance(value, dict):
        return {key: to_json(child) for key, child in value.items()}
    if isinstance(value, list):
        return [to_json(child) for child in value]
    if value is None or isinstance(value, bool | int | float | str):
        return value
    raise Fault(f"a value of type {type(value).__name__} cannot be part of an object")
