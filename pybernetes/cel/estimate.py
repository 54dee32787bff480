"""Static cost estimation: an expression's worst-case cost, from the schema's size limits.

Source: cel-go checker/cost.go with Kubernetes' estimators: sizeEstimator in apiextensions-apiserver
pkg/apiserver/schema/cel/compilation.go, and apiserver pkg/cel/library/cost.go. Their quirks are
preserved: comparing an integer from a schema costs nothing.
"""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from pybernetes.primitives.dataclass import dataclass

from .overloads import TRAVERSAL, UNKNOWN, Estimate, Overload, Size, bounded
from .tree import (
    Bind,
    Call,
    Choice,
    Entry,
    List,
    Literal,
    Logic,
    Loop,
    Make,
    Map,
    Name,
    Node,
    Select,
)
from .types import DYN, CelType

_SCALARS: Final = frozenset(("bool", "double", "duration", "int", "timestamp", "uint"))
_SIZED: Final = frozenset(("string", "bytes", "list", "map"))
_ONE: Final = Size(1, 1)
_ZERO: Final = Size(0, 0)


class ElementSizes(NamedTuple):
    """The sizes of the keys (or indexes) and of the values that a list or map holds."""

    keys: Size
    values: Size


@dataclass(frozen=True, slots=True)
class NodeEstimate:
    """The static cost and size of a subexpression; implements `Argument` for estimators."""

    type: CelType
    cost: int = 0
    """The worst-case evaluation cost."""
    known: Size | None = None
    """The result size, if the expression itself determines it."""
    path: CelType | None = None
    """The schema type that the subexpression refers to."""
    inner: ElementSizes | None = None
    literal: Any = None

    @property
    def size(self) -> Size:
        """Return the size, or the unbounded range if it is unknown."""
        return self.measured or UNKNOWN

    @property
    def measured(self) -> Size | None:
        """Return the size, or None if it is unknown."""
        if self.known is not None:
            return self.known
        if self.path is not None and (most := _max_size(self.path)) is not None:
            return Size(0, most)
        return _ONE if _is_scalar(self.type) else None

    @property
    def item(self) -> "NodeEstimate | None":
        """Return the estimate for each item of a list."""
        if not self.type.parameters:
            return None
        return NodeEstimate(self.type.parameters[0], path=_element_type(self.path, 0))


def _is_scalar(kind: CelType) -> bool:
    return _is_scalar(kind.parameters[0]) if kind.kind == "optional" else kind.kind in _SCALARS


def _max_size(declared: CelType) -> int | None:
    if declared.size_max is not None:
        return declared.size_max
    return None if declared.kind in _SIZED else 0


def _element_type(path: CelType | None, index: int) -> CelType | None:
    """Return the schema type of a list's or map's elements; map keys have size 0."""
    if path is None or len(path.parameters) <= index:
        return None
    below = path.parameters[index]
    return below.sized(0) if path.kind == "map" and index == 0 else below


def estimate(tree: Node, variables: Mapping[str, CelType], root: CelType | None) -> int:
    """Return the worst-case cost of a checked tree.

    `root` is the type of `self`, in which sizes are looked up.
    """
    return _Estimator(variables, root).of(tree).cost


class _Estimator:
    def __init__(self, variables: Mapping[str, CelType], root: CelType | None) -> None:
        self.variables = variables
        self.root = root
        self.locals: dict[str, NodeEstimate] = {}

    def of(self, node: Node) -> NodeEstimate:
        """Return the estimate for a node."""
        match node:
            case Literal(value=value):
                size = Size(len(value), len(value)) if isinstance(value, str | bytes) else _ONE
                return NodeEstimate(node.type, known=size, literal=value)
            case Name():
                return self.name(node)
            case Select():
                return self.select(node)
            case Call():
                return self.call(node)
            case Logic():
                cost = sum(self.of(term).cost for term in node.terms)
                return NodeEstimate(node.type, bounded(cost))
            case Choice():
                return self.choice(node)
            case List():
                return self.list(node)
            case Map():
                return self.map(node)
            case Loop():
                return self.loop(node)
            case Bind():
                return self.bind(node)
            case Make():
                cost = 40 + sum(self.of(entry.value).cost for entry in node.fields)
                return NodeEstimate(node.type, bounded(cost))
        raise AssertionError(node)

    def name(self, node: Name) -> NodeEstimate:
        if (local := self.locals.get(node.name)) is not None:
            return NodeEstimate(node.type, 1, local.known, local.path, local.inner)
        declared = self.variables.get(node.name, self.root)
        if declared is not None and declared.kind == "optional":
            declared = declared.parameters[0]
        return NodeEstimate(node.type, 1, path=declared)

    def select(self, node: Select) -> NodeEstimate:
        if not node.field:
            return self.of(node.operand)
        of = self.of(node.operand)
        if node.test:
            return NodeEstimate(node.type, of.cost)
        if node.optional:
            return NodeEstimate(node.type, bounded(of.cost + 1))
        step = 1 if of.type.kind in ("map", "object", "parameter") else 0
        path = of.path
        if path is not None:
            if path.kind == "object" and path.fields:
                field_type = path.fields(node.field)
                path = field_type.type if field_type else None
            else:
                path = None
        return NodeEstimate(node.type, bounded(of.cost + step), path=path)

    def call(self, node: Call) -> NodeEstimate:
        arguments = [self.of(one) for one in node.arguments]
        arguments_cost = sum(one.cost for one in arguments)
        if node.function == "dyn":
            (only,) = arguments
            return NodeEstimate(
                node.type, bounded(arguments_cost + 1), only.measured, None, only.inner
            )
        if node.function in ("_[_]", "_[?_]"):
            return self.index(node, arguments, arguments_cost)
        costs = []
        size = None
        for overload in node.overloads:
            call_estimate = self.overload(overload, arguments)
            costs.append(call_estimate.cost)
            if call_estimate.size is not None:
                size = call_estimate.size if size is None else size.union(call_estimate.size)
        inner = None
        if node.function == "_+_" and arguments[0].inner and arguments[1].inner:
            inner = _union(arguments[0].inner, arguments[1].inner)
        return NodeEstimate(
            node.type, bounded(arguments_cost + max(costs, default=0)), size, None, inner
        )

    def index(self, node: Call, arguments: list[NodeEstimate], arguments_cost: int) -> NodeEstimate:
        of = arguments[0]
        path = _element_type(of.path, -1) if node.function == "_[_]" else None
        return NodeEstimate(
            node.type, bounded(arguments_cost + 1), of.inner.values if of.inner else None, path
        )

    def overload(self, overload: Overload, arguments: list[NodeEstimate]) -> Estimate:
        """Return the cost of a call, excluding its arguments."""
        if overload.name in ("_==_", "_!=_"):
            one, other = arguments
            if one.type.kind == "opaque" and one.type == other.type:
                return Estimate(1)
            return Estimate(Size(0, min(one.size.most, other.size.most)).times(TRAVERSAL))
        if overload.name == "@in":
            return Estimate(arguments[1].size.most if overload.parameters[1].kind == "list" else 1)
        if overload.estimate is not None:
            return overload.estimate(*arguments)
        return Estimate(overload.cost if isinstance(overload.cost, int) else 1)

    def choice(self, node: Choice) -> NodeEstimate:
        test = self.of(node.test)
        yes = self.of(node.yes)
        no = self.of(node.no)
        inner = _union(yes.inner, no.inner) if yes.inner and no.inner else None
        cost = bounded(test.cost + max(yes.cost, no.cost))
        return NodeEstimate(node.type, cost, yes.size.union(no.size), None, inner)

    def entries(self, entries: list[Entry]) -> tuple[int, Size]:
        arguments = [self.of(entry.value) for entry in entries]
        return sum(one.cost for one in arguments), _range([one.size for one in arguments])

    def list(self, node: List) -> NodeEstimate:
        cost, values = self.entries(node.items)
        size = Size(len(node.items), len(node.items))
        return NodeEstimate(node.type, bounded(cost + 10), size, None, ElementSizes(_ONE, values))

    def map(self, node: Map) -> NodeEstimate:
        cost, values = self.entries(node.entries)
        keys = [self.of(entry.key) for entry in node.entries]
        size = Size(len(keys), len(keys))
        inner = ElementSizes(_range([key.size for key in keys]), values)
        return NodeEstimate(
            node.type, bounded(cost + sum(key.cost for key in keys) + 30), size, None, inner
        )

    def variable(self, over: NodeEstimate, index: int) -> NodeEstimate:
        """Return the estimate for a macro variable: a key (0) or a value (-1)."""
        known = None
        if over.inner:
            known = over.inner.keys if index == 0 else over.inner.values
        path = self.root if over.path is None else _element_type(over.path, index)
        return NodeEstimate(DYN, 1, None if path is not None else known, path)

    def loop(self, node: Loop) -> NodeEstimate:
        over = self.of(node.range)
        outer = self.locals
        if len(node.names) == 1:
            index = 0 if node.range.type.kind == "map" else -1
            names = {node.names[0]: self.variable(over, index)}
        else:
            is_list = node.range.type.kind == "list"
            key = NodeEstimate(DYN, 1, _ONE) if is_list else self.variable(over, 0)
            names = dict(zip(node.names, (key, self.variable(over, -1)), strict=True))
        self.locals = outer | names
        test = self.of(node.test).cost if node.test else 0
        step = self.of(node.step) if node.step else None
        if step is None and node.macro == "filter":
            step = self.locals[node.names[0]]
        self.locals = outer
        start, each, end, inner = _steps(node.macro, test, step)
        cost = bounded(over.cost + start + end + bounded(over.size.most * bounded(each)))
        size = over.size if step else _ONE
        return NodeEstimate(node.type, cost, size, None, inner)

    def bind(self, node: Bind) -> NodeEstimate:
        value = self.of(node.value)
        outer = self.locals
        inside = node.optional
        bound = NodeEstimate(
            DYN, 1, None if inside else value.measured, None if inside else value.path, value.inner
        )
        self.locals = outer | {node.name: bound}
        body = self.of(node.body)
        self.locals = outer
        if not inside:
            cost = bounded(value.cost + body.cost + 10)
            return NodeEstimate(node.type, cost, body.measured, None, body.inner)
        more = 10 + value.cost + 1 + body.cost + (0 if node.flat else 1)
        return NodeEstimate(node.type, bounded(value.cost + 1 + max(more, 1)))


def _steps(
    macro: str, test: int, step: NodeEstimate | None
) -> tuple[int, int, int, ElementSizes | None]:
    """Return a macro's initial, per-item and final costs, and its result's element sizes."""
    if step is None:
        if macro == "exists_one":
            return 0, test + 2, 2, None
        return 0, test + (4 if macro == "exists" else 3), 1, None
    if macro in ("transformMap", "transformMapEntry"):
        return 30, test + step.cost + (3 if macro == "transformMap" else 2), 1, None
    inner = ElementSizes(_ONE, _ZERO.union(step.size))
    return 10, test + step.cost + 12, 1, inner


def _union(one: ElementSizes, other: ElementSizes) -> ElementSizes:
    return ElementSizes(one.keys.union(other.keys), one.values.union(other.values))


def _range(sizes: list[Size]) -> Size:
    if not sizes:
        return _ZERO
    return Size(min(size.least for size in sizes), max(size.most for size in sizes))
