"""CEL expressions over token claims, users and authorization requests.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/authentication/cel/compile.go.
"""

from collections.abc import Iterator
from functools import cache
from typing import Any, Final

from pybernetes.cel.environment import Environment, Program
from pybernetes.cel.errors import CompileError, CostExceeded, EvaluationError
from pybernetes.cel.libraries import KUBERNETES
from pybernetes.cel.tree import Entry, Name, Node, Select
from pybernetes.cel.types import BOOL, DYN, STRING, Field, list_of, map_of, object_of
from pybernetes.machinery.resource import Json

from ..core.auth.jwt_settings import Expression

COST_MAX: Final = 1_000_000
"""Cost limit per expression, as everywhere in Kubernetes."""

# The fields of the CEL object types.
_USER_FIELDS: Final = {
    "username": Field("username", STRING),
    "uid": Field("uid", STRING),
    "groups": Field("groups", list_of(STRING)),
    "extra": Field("extra", map_of(STRING, list_of(STRING))),
}
_REQUIREMENT_FIELDS: Final = {
    "key": Field("key", STRING),
    "operator": Field("operator", STRING),
    "values": Field("values", list_of(STRING)),
}
_SELECTOR_FIELDS: Final = {
    "rawSelector": Field("rawSelector", STRING),
    "requirements": Field(
        "requirements",
        list_of(object_of("kubernetes.SelectorRequirement", _REQUIREMENT_FIELDS.get)),
    ),
}
_RESOURCE_ATTRIBUTES: Final = {
    **{
        name: Field(name, STRING)
        for name in ("namespace", "verb", "group", "version", "resource", "subresource", "name")
    },
    "fieldSelector": Field(
        "fieldSelector", object_of("kubernetes.FieldSelectorAttributes", _SELECTOR_FIELDS.get)
    ),
    "labelSelector": Field(
        "labelSelector", object_of("kubernetes.LabelSelectorAttributes", _SELECTOR_FIELDS.get)
    ),
}
_PATH_FIELDS: Final = {"path": Field("path", STRING), "verb": Field("verb", STRING)}
_REQUEST_FIELDS: Final = {
    "resourceAttributes": Field(
        "resourceAttributes", object_of("kubernetes.ResourceAttributes", _RESOURCE_ATTRIBUTES.get)
    ),
    "nonResourceAttributes": Field(
        "nonResourceAttributes", object_of("kubernetes.NonResourceAttributes", _PATH_FIELDS.get)
    ),
    "user": Field("user", STRING),
    "groups": Field("groups", list_of(STRING)),
    "extra": Field("extra", map_of(STRING, list_of(STRING))),
    "uid": Field("uid", STRING),
}
_VARIABLES: Final = {
    "claims": map_of(STRING, DYN),
    "request": object_of("kubernetes.SubjectAccessReviewSpec", _REQUEST_FIELDS.get),
    "user": object_of("kubernetes.UserInfo", _USER_FIELDS.get),
}


class _Compiled:
    """An expression over one variable."""

    def __init__(self, program: Program, variable: str) -> None:
        self._program = program
        self._variable_name = variable

    def mentions(self, variable: str, field: str) -> bool:
        """Return whether the expression selects a field of a variable."""
        return any(_selects(node, variable, field) for node in _nodes(self._program.tree))

    def value(self, variable_value: Json) -> Any:
        """Evaluate the expression, given the value of its variable. Raises ValueError."""
        try:
            result, _cost = self._program.evaluate({self._variable_name: variable_value}, COST_MAX)
        except (EvaluationError, CostExceeded) as error:
            raise ValueError(str(error)) from None
        return result


def compile_expression(text: str, variable: str, is_condition: bool) -> Expression:
    """Compile an expression, which must be boolean if `is_condition`. Raises ValueError.

    `variable` names the only variable that it may use: "claims", "request" or "user".
    """
    try:
        program = _environment(variable).compile(text)
    except CompileError as error:
        raise ValueError(f"compilation failed: {error}") from None
    if is_condition and program.type != BOOL:
        raise ValueError("must evaluate to bool")
    return _Compiled(program, variable)


@cache
def _environment(variable: str) -> Environment:
    return Environment({variable: _VARIABLES[variable]}, KUBERNETES)


def _selects(node: Node, variable: str, field: str) -> bool:
    match node:
        case Select(operand=Name(name=name), field=value):
            return (name, value) == (variable, field)
    return False


def _nodes(value: Any) -> Iterator[Node]:
    """Yield every node of an expression's syntax tree."""
    if isinstance(value, Node):
        yield value
        for name in type(value).__dataclass_fields__:
            yield from _nodes(getattr(value, name, None))
    elif isinstance(value, Entry):  # a `key: value` pair in a literal
        yield from _nodes(value.key)
        yield from _nodes(value.value)
    elif isinstance(value, list | tuple):
        for item in value:
            yield from _nodes(item)
