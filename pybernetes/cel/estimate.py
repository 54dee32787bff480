"""Static cost estimation: an expression's worst-case cost, from the schema's size limits.

The API server uses it to reject a CRD whose CEL rules could be too expensive. The estimate is built
bottom-up: each node of the syntax tree gets a cost, and a size, which is the range of lengths that
its string, list or map can have. Sizes come from literals and from the schema's `maxItems`,
`maxLength` and `maxProperties`. For `self.all(x, x > 0)` on a list with `maxItems: 10`:

    cost = cost of `self` + the macro's fixed cost + 10 * (its cost per item + cost of `x > 0`)

Source: cel-go checker/cost.go with Kubernetes' estimators: sizeEstimator in apiextensions-apiserver
pkg/apiserver/schema/cel/compilation.go, and apiserver pkg/cel/library/cost.go. Their quirks are
preserved: comparing an integer from a schema costs nothing.
"""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from pybernetes.primitives.dataclass import dataclass

from .loops import ALL_ITERATION_COST, APPEND_COST, EXISTS_ITERATION_COST
from .overloads import (
    COST_PER_CHARACTER,
    LIST_CREATE_COST,
    MAP_CREATE_COST,
    OBJECT_CREATE_COST,
    UNKNOWN_SIZE,
    Estimate,
    Overload,
    Size,
    bounded,
)
from .tree import (
    Bind,
    Call,
    Conditional,
    Entry,
    List,
    Literal,
    Logic,
    Loop,
    Map,
    Name,
    NewObject,
    Node,
    Select,
)
from .types import DYN, CelType

_SCALAR_KINDS: Final = frozenset(("bool", "double", "duration", "int", "timestamp", "uint"))
_SIZED_KINDS: Final = frozenset(("string", "bytes", "list", "map"))
_SIZE_ONE: Final = Size(1, 1)
_SIZE_ZERO: Final = Size(0, 0)
_KEY_PARAMETER: Final = 0
_VALUE_PARAMETER: Final = -1
"""The indexes, in a list's or map's type parameters, of the key type and the value type."""

_LIST_MACRO_COSTS: Final = (LIST_CREATE_COST + 1, LIST_CREATE_COST + APPEND_COST)
_MACRO_COSTS: Final = {
    "all": (1, ALL_ITERATION_COST),
    "exists": (1, EXISTS_ITERATION_COST),
    "exists_one": (2, 2),
    "filter": _LIST_MACRO_COSTS,
    "map": _LIST_MACRO_COSTS,
    "transformList": _LIST_MACRO_COSTS,
    "transformMap": (MAP_CREATE_COST + 1, 3),
    "transformMapEntry": (MAP_CREATE_COST + 1, 2),
}
"""What each macro's expansion in cel-go costs by itself: (once, for each item)."""


class ElementSizes(NamedTuple):
    """The sizes of the keys (or indexes) and of the values that a list or map holds."""

    keys: Size
    values: Size


@dataclass(frozen=True, slots=True)
class NodeEstimate:
    """The static cost and size of a subexpression. A function's estimator gets one per argument."""

    type: CelType
    cost: int = 0
    """The worst-case evaluation cost."""
    known_size: Size | None = None
    """The result size, if the expression itself determines it."""
    schema_type: CelType | None = None
    """The schema type that the subexpression refers to."""
    element_sizes: ElementSizes | None = None
    """The sizes of the elements, if the expression itself builds the list or map."""
    literal: Any = None
    """The value, if the subexpression is a literal."""

    @property
    def size(self) -> Size:
        """Return the size, or the unbounded range if it is unknown."""
        return self.size_if_known or UNKNOWN_SIZE

    @property
    def size_if_known(self) -> Size | None:
        """Return the size, or None if it is unknown."""
        if self.known_size is not None:
            return self.known_size
        if self.schema_type is not None and (most := _max_size(self.schema_type)) is not None:
            return Size(0, most)
        return _SIZE_ONE if _is_scalar(self.type) else None

    @property
    def item(self) -> NodeEstimate | None:
        """Return the estimate for each item of a list."""
        if not self.type.parameters:
            return None
        return NodeEstimate(self.type.parameters[0], schema_type=_element_type(self.schema_type, 0))


def _is_scalar(cel_type: CelType) -> bool:
    return (
        _is_scalar(cel_type.parameters[0])
        if cel_type.kind == "optional"
        else cel_type.kind in _SCALAR_KINDS
    )


def _max_size(declared: CelType) -> int | None:
    """Return the schema's size limit: None if unlimited, 0 for a type without a length."""
    if declared.size_max is not None:
        return declared.size_max
    return None if declared.kind in _SIZED_KINDS else 0


def _element_type(schema_type: CelType | None, index: int) -> CelType | None:
    """Return the schema type of a list's or map's elements; map keys have size 0."""
    if schema_type is None or len(schema_type.parameters) <= index:
        return None
    element = schema_type.parameters[index]
    return element.sized(0) if schema_type.kind == "map" and index == _KEY_PARAMETER else element


def estimate(tree: Node, variables: Mapping[str, CelType], root: CelType | None) -> int:
    """Return the worst-case cost of a checked tree.

    `root` is the type of `self`, in which sizes are looked up.
    """
    return _Estimator(variables, root).estimate(tree).cost


class _Estimator:
    """Walks a syntax tree, with one method for each type of node."""

    def __init__(self, variables: Mapping[str, CelType], root: CelType | None) -> None:
        self.variables = variables
        self.root = root
        self.locals: dict[str, NodeEstimate] = {}
        """The variables that the enclosing macros bind."""

    def estimate(self, node: Node) -> NodeEstimate:
        """Return the estimate for a node."""
        match node:
            case Literal(value=value):
                size = Size(len(value), len(value)) if isinstance(value, str | bytes) else _SIZE_ONE
                return NodeEstimate(node.type, known_size=size, literal=value)
            case Name():
                return self.estimate_name(node)
            case Select():
                return self.estimate_select(node)
            case Call():
                return self.estimate_call(node)
            case Logic():
                cost = sum(self.estimate(term).cost for term in node.terms)
                return NodeEstimate(node.type, bounded(cost))
            case Conditional():
                return self.estimate_conditional(node)
            case List():
                return self.estimate_list(node)
            case Map():
                return self.estimate_map(node)
            case Loop():
                return self.estimate_loop(node)
            case Bind():
                return self.estimate_bind(node)
            case NewObject():
                cost = OBJECT_CREATE_COST + sum(
                    self.estimate(entry.value).cost for entry in node.fields
                )
                return NodeEstimate(node.type, bounded(cost))
        raise AssertionError(node)

    def estimate_name(self, node: Name) -> NodeEstimate:
        if (local := self.locals.get(node.name)) is not None:
            return NodeEstimate(
                node.type,
                cost=1,
                known_size=local.known_size,
                schema_type=local.schema_type,
                element_sizes=local.element_sizes,
            )
        declared = self.variables.get(node.name, self.root)
        if declared is not None and declared.kind == "optional":
            declared = declared.parameters[0]
        return NodeEstimate(node.type, cost=1, schema_type=declared)

    def estimate_select(self, node: Select) -> NodeEstimate:
        if not node.field:  # a qualified name
            return self.estimate(node.operand)
        operand = self.estimate(node.operand)
        if node.is_has:
            return NodeEstimate(node.type, operand.cost)
        if node.optional:
            return NodeEstimate(node.type, bounded(operand.cost + 1))
        select_cost = 1 if operand.type.kind in ("map", "object", "parameter") else 0
        schema_type = operand.schema_type
        if schema_type is not None:
            if schema_type.kind == "object" and schema_type.fields:
                field = schema_type.fields(node.field)
                schema_type = field.type if field else None
            else:
                schema_type = None
        return NodeEstimate(node.type, bounded(operand.cost + select_cost), schema_type=schema_type)

    def estimate_call(self, node: Call) -> NodeEstimate:
        arguments = [self.estimate(argument) for argument in node.arguments]
        arguments_cost = sum(argument.cost for argument in arguments)
        if node.function == "dyn":
            (only,) = arguments
            return NodeEstimate(
                node.type,
                bounded(arguments_cost + 1),
                known_size=only.size_if_known,
                element_sizes=only.element_sizes,
            )
        if node.function in ("_[_]", "_[?_]"):
            return self.estimate_index(node, arguments, arguments_cost)
        costs = []
        size = None
        for overload in node.overloads:
            call_estimate = self.estimate_overload(overload, arguments)
            costs.append(call_estimate.cost)
            if call_estimate.size is not None:
                size = call_estimate.size if size is None else size.union(call_estimate.size)
        element_sizes = None
        if node.function == "_+_" and arguments[0].element_sizes and arguments[1].element_sizes:
            element_sizes = _union(arguments[0].element_sizes, arguments[1].element_sizes)
        cost = bounded(arguments_cost + max(costs, default=0))
        return NodeEstimate(node.type, cost, known_size=size, element_sizes=element_sizes)

    def estimate_index(
        self, node: Call, arguments: list[NodeEstimate], arguments_cost: int
    ) -> NodeEstimate:
        container = arguments[0]
        schema_type = (
            _element_type(container.schema_type, _VALUE_PARAMETER)
            if node.function == "_[_]"
            else None
        )
        size = container.element_sizes.values if container.element_sizes else None
        return NodeEstimate(
            node.type, bounded(arguments_cost + 1), known_size=size, schema_type=schema_type
        )

    def estimate_overload(self, overload: Overload, arguments: list[NodeEstimate]) -> Estimate:
        """Return the cost of a call, excluding its arguments."""
        if overload.name in ("_==_", "_!=_"):
            left, right = arguments
            if left.type.kind == "opaque" and left.type == right.type:
                return Estimate(1)
            # At worst, all of the shorter operand is read.
            compared_size = Size(0, min(left.size.most, right.size.most))
            return Estimate(compared_size.worst_cost(COST_PER_CHARACTER))
        if overload.name == "@in":
            return Estimate(arguments[1].size.most if overload.parameters[1].kind == "list" else 1)
        if overload.estimate is not None:
            return overload.estimate(*arguments)
        return Estimate(overload.cost if isinstance(overload.cost, int) else 1)

    def estimate_conditional(self, node: Conditional) -> NodeEstimate:
        condition = self.estimate(node.condition)
        if_true = self.estimate(node.if_true)
        if_false = self.estimate(node.if_false)
        element_sizes = (
            _union(if_true.element_sizes, if_false.element_sizes)
            if if_true.element_sizes and if_false.element_sizes
            else None
        )
        cost = bounded(condition.cost + max(if_true.cost, if_false.cost))
        return NodeEstimate(
            node.type,
            cost,
            known_size=if_true.size.union(if_false.size),
            element_sizes=element_sizes,
        )

    def estimate_entries(self, entries: list[Entry]) -> tuple[int, Size]:
        """Return the total cost of the entries' values, and the range of their sizes."""
        values = [self.estimate(entry.value) for entry in entries]
        cost = sum(value.cost for value in values)
        return cost, _covering_size([value.size for value in values])

    def estimate_list(self, node: List) -> NodeEstimate:
        cost, value_sizes = self.estimate_entries(node.items)
        size = Size(len(node.items), len(node.items))
        cost = bounded(cost + LIST_CREATE_COST)
        return NodeEstimate(
            node.type, cost, known_size=size, element_sizes=ElementSizes(_SIZE_ONE, value_sizes)
        )

    def estimate_map(self, node: Map) -> NodeEstimate:
        cost, value_sizes = self.estimate_entries(node.entries)
        keys = [self.estimate(entry.key) for entry in node.entries]
        size = Size(len(keys), len(keys))
        element_sizes = ElementSizes(_covering_size([key.size for key in keys]), value_sizes)
        cost = bounded(cost + sum(key.cost for key in keys) + MAP_CREATE_COST)
        return NodeEstimate(node.type, cost, known_size=size, element_sizes=element_sizes)

    def estimate_variable(self, collection: NodeEstimate, parameter_index: int) -> NodeEstimate:
        """Return the estimate for a macro variable that ranges over keys or values."""
        schema_type = (
            self.root
            if collection.schema_type is None
            else _element_type(collection.schema_type, parameter_index)
        )
        size = None
        if schema_type is None and collection.element_sizes:
            size = (
                collection.element_sizes.keys
                if parameter_index == _KEY_PARAMETER
                else collection.element_sizes.values
            )
        return NodeEstimate(DYN, cost=1, known_size=size, schema_type=schema_type)

    def estimate_loop_variables(
        self, node: Loop, collection: NodeEstimate
    ) -> dict[str, NodeEstimate]:
        """Return the estimates for a macro's one or two variables, by name."""
        if len(node.names) == 1:
            parameter_index = (
                _KEY_PARAMETER if node.collection.type.kind == "map" else _VALUE_PARAMETER
            )
            return {node.names[0]: self.estimate_variable(collection, parameter_index)}
        key_name, value_name = node.names
        if node.collection.type.kind == "list":
            key = NodeEstimate(DYN, cost=1, known_size=_SIZE_ONE)  # an index
        else:
            key = self.estimate_variable(collection, _KEY_PARAMETER)
        return {key_name: key, value_name: self.estimate_variable(collection, _VALUE_PARAMETER)}

    def estimate_loop(self, node: Loop) -> NodeEstimate:
        """Estimate a macro such as `all` or `map`, as if it visited the most items possible."""
        collection = self.estimate(node.collection)
        outer = self.locals
        self.locals = outer | self.estimate_loop_variables(node, collection)
        condition_cost = self.estimate(node.condition).cost if node.condition else 0
        transform = self.estimate(node.transform) if node.transform else None
        if transform is None and node.macro == "filter":
            transform = self.locals[node.names[0]]  # `filter` puts the item itself in its result
        self.locals = outer
        fixed_cost, item_cost = _MACRO_COSTS[node.macro]
        item_cost += condition_cost + (transform.cost if transform else 0)
        cost = bounded(collection.cost + fixed_cost + collection.size.most * item_cost)
        if transform is None:  # the result is a bool
            return NodeEstimate(node.type, cost, known_size=_SIZE_ONE)
        element_sizes = None
        if node.macro not in ("transformMap", "transformMapEntry"):
            element_sizes = ElementSizes(keys=_SIZE_ONE, values=_SIZE_ZERO.union(transform.size))
        return NodeEstimate(
            node.type, cost, known_size=collection.size, element_sizes=element_sizes
        )

    def estimate_bind(self, node: Bind) -> NodeEstimate:
        """Estimate `cel.bind`, `optMap` or `optFlatMap`.

        cel-go expands each to a loop over an empty list. `node.optional` is set for the last two,
        and `node.is_flat` only for `optFlatMap`.
        """
        value = self.estimate(node.value)
        if node.optional:
            variable = NodeEstimate(DYN, cost=1, element_sizes=value.element_sizes)
        else:
            variable = NodeEstimate(
                DYN,
                cost=1,
                known_size=value.size_if_known,
                schema_type=value.schema_type,
                element_sizes=value.element_sizes,
            )
        outer = self.locals
        self.locals = outer | {node.name: variable}
        body = self.estimate(node.body)
        self.locals = outer
        cost = LIST_CREATE_COST + value.cost + body.cost
        if not node.optional:
            return NodeEstimate(
                node.type,
                bounded(cost),
                known_size=body.size_if_known,
                element_sizes=body.element_sizes,
            )
        # The expansion evaluates the value once more, and calls `hasValue` and `value` on it.
        # `optMap` also wraps the result in `optional.of`.
        cost += value.cost + (2 if node.is_flat else 3)
        return NodeEstimate(node.type, bounded(cost))


def _union(left: ElementSizes, right: ElementSizes) -> ElementSizes:
    return ElementSizes(left.keys.union(right.keys), left.values.union(right.values))


def _covering_size(sizes: list[Size]) -> Size:
    if not sizes:
        return _SIZE_ZERO
    return Size(min(size.least for size in sizes), max(size.most for size in sizes))
