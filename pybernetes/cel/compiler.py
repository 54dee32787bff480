"""Compiles a type-checked AST into a Python function that reads its variables from a frame.

Each node becomes a closure that takes the frame, a `Run`. A frame is a list: `frame[0]` is the
remaining cost budget, and each variable has a slot after it. Operators are calls of functions with
CEL's names for them, such as `_==_`, `_[_]` and `@in`.

For example, `self.replicas > 1` becomes roughly `lambda frame: frame[1]["replicas"] > 1`.

Variables hold JSON trees, in which a timestamp, for example, is still a string. Such a scalar is
*converted* to its CEL value when it is read. The items of a list or map are converted only when the
list or map is used as a whole (`compile_value`).

Unconditional costs are summed at compile time and charged up front; costs that depend on values or
branches are charged at run time. The small numbers that are added to costs reproduce what cel-go
charges for the same expression.

Source: cel-go interpreter/runtimecost.go and decorators.go, with the options of Kubernetes.
"""

from typing import Any, Final, NamedTuple

from . import access, loops
from .access import Frame, Run
from .calls import call, equality, membership
from .conversions import NAMES
from .errors import EvaluationError
from .logic import Operand, choice, logic
from .overloads import LIST_CREATE_COST, MAP_CREATE_COST, OBJECT_CREATE_COST
from .scope import Scope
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
from .types import CelType, optional_of
from .values import NONE, Object, Optional

_FOLDING_BUDGET: Final = 1 << 40
"""The budget for evaluating a conversion of a constant at compile time: no real limit."""
_CONTAINER_KINDS: Final = ("list", "map", "object", "optional", "dyn")
_INDEXES: Final = ("_[_]", "_[?_]")


class Code(NamedTuple):
    """A compiled subexpression."""

    run: Run
    cost: int
    """The minimum cost of one evaluation."""
    constant: bool = False
    path: bool = False
    """Whether this reads a variable, or a field or an item of something, as `a.b[0]` does.

    In cel-go, starting such a path costs 1, and each step costs 1 more.
    """


class Compiled(NamedTuple):
    """A compiled expression."""

    run: Run
    cost: int
    variables: tuple[tuple[str, int], ...]
    """The name and frame slot of each variable."""
    size: int
    """The number of slots in a frame."""
    shares: bool
    """Whether the result may contain a constant list or map, which all evaluations share."""


def compile_tree(tree: Node, scope: Scope) -> Compiled:
    """Compile a checked tree."""
    compiler = _Compiler(scope)
    code = compiler.compile_value(tree)
    shares = compiler.shares and tree.type.kind in _CONTAINER_KINDS
    return Compiled(
        code.run,
        code.cost,
        variables=tuple(compiler.slots.items()),
        size=compiler.size,
        shares=shares,
    )


class _Compiler:
    def __init__(self, scope: Scope) -> None:
        self.scope = scope
        self.slots: dict[str, int] = {}
        """The frame slots of the variables that the expression references."""
        self.locals: dict[str, int] = {}
        """The frame slots of the loop and `cel.bind` variables that are in scope."""
        self.size = 1
        """The number of frame slots so far, including slot 0 for the budget."""
        self.shares = False
        """Whether a constant list or map was built, which all evaluations share."""

    def allocate_slot(self) -> int:
        self.size += 1
        return self.size - 1

    def compile(self, node: Node) -> Code:
        """Compile a node. Lists and maps from JSON trees are not converted."""
        match node:
            case Literal(value=value):
                return _constant(value)
            case Name():
                return self.compile_name(node)
            case Select():
                return self.compile_select(node)
            case Call():
                return self.compile_call(node)
            case Logic():
                return self.compile_logic(node)
            case Choice():
                return self.compile_choice(node)
            case List():
                return self.compile_list(node)
            case Map():
                return self.compile_map(node)
            case Loop():
                return self.compile_loop(node)
            case Bind():
                return self.compile_bind(node)
            case Make():
                return self.compile_make(node)
        raise AssertionError(node)

    def compile_value(self, node: Node) -> Code:
        """Compile a node, converting the contents of lists and maps to CEL values."""
        code = self.compile(node)
        if not code.path or node.type.kind not in ("list", "map"):
            return code
        convert = access.reader(node.type)  # None if the JSON form is already the CEL value
        if convert is None:
            return code
        run = code.run
        return code._replace(run=lambda frame: convert(run(frame)))

    def compile_name(self, node: Name) -> Code:
        if (slot := self.locals.get(node.name)) is None:
            if (constant := self.scope.constant(node.name)) is not None:
                _, value = constant
                return _constant(value)
            if (slot := self.slots.get(node.name)) is None:
                slot = self.slots[node.name] = self.allocate_slot()
        return Code(access.variable(slot, node.type), cost=1, path=True)

    def compile_select(self, node: Select) -> Code:
        """Compile `a.b`, `a.?b` or `has(a.b)`."""
        # Without a field, the whole of `a.b` is one dotted name, and the operand holds that name.
        if not node.field and isinstance(node.operand, Name):
            return self.compile_name(node.operand)
        operand = self.compile(node.operand)
        operand_type = node.operand.type
        key = node.key
        unwrapped_type = (
            operand_type.parameters[0] if operand_type.kind == "optional" else operand_type
        )
        run = operand.run
        if node.test:  # has(a.b)
            of_object = unwrapped_type.kind == "object"
            return Code(
                lambda frame: access.has(run(frame), key, of_object=of_object), operand.cost
            )
        cost = _cost_with_step(operand)
        if node.optional or operand_type.kind == "optional":
            return Code(
                _optional_field(run, key, unwrapped_type, node.type.parameters[0]), cost, path=True
            )
        if operand_type.kind == "object":
            slot = None  # if the operand is a variable, reading its slot directly saves a call
            if isinstance(node.operand, Name):
                slot = self.locals.get(node.operand.name, self.slots.get(node.operand.name))
            read = access.field(run, key, slot)
        else:
            read = _entry_reader(run, key)
        return Code(_with_conversion(read, node.type), cost, path=True)

    def compile_call(self, node: Call) -> Code:
        """Compile a call of a function or an operator."""
        if node.function in _INDEXES:
            return self.compile_index(node)
        # `size` does not look at the items, and for equality they are converted below if needed.
        converts = node.function not in ("size", "_==_", "_!=_")
        codes = [
            self.compile_value(argument) if converts else self.compile(argument)
            for argument in node.arguments
        ]
        cost = sum(code.cost for code in codes)
        if node.function in ("or", "orValue") and node.member and len(codes) == 2:
            option, fallback = codes
            run = _fallback(option.run, fallback, bare=node.function == "orValue")
            return Code(run, option.cost)
        if node.function in ("_==_", "_!=_"):
            if not _is_plain(node):
                codes = [self.compile_value(argument) for argument in node.arguments]
            run, call_cost = equality(node, [code.run for code in codes])
        elif node.function == "@in":
            run, call_cost = membership(
                node, [code.run for code in codes], constant=codes[1].constant
            )
        else:
            run, call_cost = call(node, [code.run for code in codes])
        is_conversion = node.function in NAMES
        if is_conversion and codes and all(code.constant for code in codes):
            # Evaluate a call such as `int("1")` now, in a frame that holds only a budget.
            return _constant(run([_FOLDING_BUDGET]))
        return Code(run, cost + call_cost)

    def compile_index(self, node: Call) -> Code:
        """Compile `a[b]` or `a[?b]`."""
        container, subscript = (self.compile(argument) for argument in node.arguments)
        run = container.run
        index = subscript.run
        container_type = node.arguments[0].type
        cost = _cost_with_step(container) + _nested_cost(subscript)
        if node.function == "_[?_]":

            def optional_item(frame: Frame) -> Optional:
                return access.optional_item(run(frame), index(frame))

            return Code(_with_optional_conversion(optional_item, node.type), cost, path=True)
        if container_type.kind == "map" and node.arguments[1].type.kind == "string":

            def entry(frame: Frame) -> Any:
                key = index(frame)
                try:
                    return run(frame)[key]
                except KeyError:
                    raise access.missing(key) from None

            return Code(_with_conversion(entry, node.type), cost, path=True)

        def item(frame: Frame) -> Any:
            return access.item(run(frame), index(frame))

        return Code(_with_conversion(item, node.type), cost, path=True)

    def compile_logic(self, node: Logic) -> Code:
        """Compile `&&` or `||`. Only the first term is always evaluated, and charged up front."""
        codes = [self.compile(term) for term in node.terms]
        terms = [Operand(code.run, code.cost) for code in codes]
        all_bool = all(term.type.kind == "bool" for term in node.terms)
        return Code(logic(terms, stop_at=node.is_or, is_bool=all_bool), codes[0].cost)

    def compile_choice(self, node: Choice) -> Code:
        """Compile `a ? b : c`."""
        test = self.compile(node.test)
        yes = self.compile_value(node.yes)
        no = self.compile_value(node.no)
        branches = [Operand(code.run, _nested_cost(code)) for code in (yes, no)]
        run, branch_cost = choice(test.run, *branches, is_bool=node.test.type.kind == "bool")
        return Code(run, test.cost + branch_cost)

    def compile_entries(self, entries: list[Entry]) -> list[Code]:
        return [self.compile_value(entry.value) for entry in entries]

    def compile_list(self, node: List) -> Code:
        codes = self.compile_entries(node.items)
        runs = [code.run for code in codes]
        cost = sum(code.cost for code in codes) + LIST_CREATE_COST
        optional = [entry.optional for entry in node.items]
        if any(optional):
            return Code(lambda frame: _build_list(frame, runs, optional), cost)
        if all(code.constant for code in codes):
            self.shares = True
            return _constant([run([0]) for run in runs])  # constants ignore the frame, here `[0]`
        if len(runs) == 1:
            (only,) = runs
            return Code(lambda frame: [only(frame)], cost)
        return Code(lambda frame: [run(frame) for run in runs], cost)

    def compile_map(self, node: Map) -> Code:
        keys = [self.compile_value(entry.key) for entry in node.entries]
        values = self.compile_entries(node.entries)
        parts = [
            (key.run, value.run, entry.optional)
            for key, value, entry in zip(keys, values, node.entries, strict=True)
        ]
        has_optional = any(entry.optional for entry in node.entries)
        if all(code.constant for code in (*keys, *values)) and not has_optional:
            self.shares = True
            return _constant(_build_map([0], parts))
        cost = sum(code.cost for code in (*keys, *values)) + MAP_CREATE_COST
        return Code(lambda frame: _build_map(frame, parts), cost)

    def compile_make(self, node: Make) -> Code:
        """Compile the construction of an object, such as `Object.spec{replicas: 3}`."""
        codes = self.compile_entries(node.fields)
        parts = [
            (entry.key, code.run, entry.optional)
            for entry, code in zip(node.fields, codes, strict=True)
        ]
        kind = node.type

        def run(frame: Frame) -> Object:
            result = Object()
            result.cel_type = kind
            for key, value, optional in parts:
                evaluated = value(frame)
                if not optional:
                    result[key] = evaluated
                elif evaluated.present:
                    result[key] = evaluated.value
            return result

        return Code(run, sum(code.cost for code in codes) + OBJECT_CREATE_COST)

    def compile_within(self, slots: dict[str, int], node: Node) -> Code:
        """Compile a node with additional local variables in scope."""
        outer = self.locals
        self.locals = self.locals | slots
        code = self.compile_value(node)
        self.locals = outer
        return code

    def compile_loop(self, node: Loop) -> Code:
        """Compile a macro such as `all` or `map`, with the costs of its expansion in cel-go.

        In `items.map(x, x > 0, x * 2)`, the node's `range` is `items`, its `names` are `x`, its
        `test` is `x > 0`, and its `step` is `x * 2`.
        """
        collection = self.compile(node.range)
        slots = {name: self.allocate_slot() for name in node.names}
        variable_slots = tuple(slots.values())
        test = self.compile_within(slots, node.test) if node.test else None
        cost = collection.cost + 1
        if node.macro in ("all", "exists") and test:
            is_exists = node.macro == "exists"
            iteration_cost = loops.EXISTS_STEP if is_exists else loops.ALL_STEP
            iterate = loops.steps(collection.run, variable_slots, iteration_cost + test.cost)
            run = loops.quantifier(
                iterate, test.run, stop_at=is_exists, exit_cost=iteration_cost - 1
            )
            return Code(run, cost)
        iterate = loops.steps(collection.run, variable_slots, test.cost if test else 0)
        if node.macro == "exists_one" and test:
            return Code(loops.exactly_one(iterate, test.run), cost + 1)
        # `filter` has no step: its result is the item itself.
        step_node = node.step or Name(at=0, name=node.names[0], type=node.type.parameters[0])
        step = self.compile_within(slots, step_node)
        filter_by = test.run if test else None
        if node.macro in ("transformMap", "transformMapEntry"):
            key_slot = variable_slots[0] if node.macro == "transformMap" else None
            step_cost = step.cost + (3 if key_slot else 2)
            return Code(loops.mapping(iterate, filter_by, key_slot, step.run, step_cost), cost)
        step_cost = step.cost + loops.APPEND_COST + (0 if step.constant else LIST_CREATE_COST)
        return Code(loops.listing(iterate, filter_by, step.run, step_cost), cost)

    def compile_bind(self, node: Bind) -> Code:
        """Compile `cel.bind(name, value, body)`, `value.optMap(name, body)` or `optFlatMap`."""
        value = self.compile(node.value)
        slot = self.allocate_slot()
        body = self.compile_within({node.name: slot}, node.body)
        run_value = value.run
        run = body.run
        if not node.optional:

            def bound(frame: Frame) -> Any:
                frame[slot] = run_value(frame)
                return run(frame)

            return Code(bound, value.cost + body.cost)
        flat = node.flat
        cost_if_present = value.cost + body.cost + (1 if node.flat else 2)

        def mapped(frame: Frame) -> Optional:
            option = run_value(frame)
            if not option.present:
                frame[0] -= 1
                return NONE
            frame[0] -= cost_if_present
            frame[slot] = option.value
            result = run(frame)
            return result if flat else Optional(result)

        return Code(mapped, value.cost + 1)


def _constant(value: Any) -> Code:
    return Code(lambda frame: value, 0, constant=True)


def _cost_with_step(operand: Code) -> int:
    """Return the cost of an operand and of reading one of its fields or items; see `Code.path`."""
    return operand.cost + (1 if operand.path else 2)


def _nested_cost(code: Code) -> int:
    """Return the cost of an index or a branch of `? :`, where starting a path is free."""
    return code.cost - 1 if code.path else code.cost


def _is_plain(node: Call) -> bool:
    """Whether no argument needs a conversion from its JSON form."""
    return all(access.reader(argument.type) is None for argument in node.arguments)


def _with_conversion(run: Run, cel_type: CelType) -> Run:
    """Wrap a closure to convert its JSON result to the CEL type."""
    convert = access.READ.get(cel_type.kind)
    if convert is None:
        return run
    return lambda frame: convert(run(frame))


def _with_optional_conversion(run: Run, cel_type: CelType) -> Run:
    """Wrap a closure that reads an optional value. If it is absent, the last step is free."""
    read = access.READ.get(cel_type.parameters[0].kind) if cel_type.kind == "optional" else None

    def converted(frame: Frame) -> Optional:
        option: Optional = run(frame)
        if not option.present:
            frame[0] += 1  # refund the step, which was charged up front
        elif read:
            return Optional(read(option.value))
        return option

    return converted


def _entry_reader(run: Run, key: str) -> Run:
    def read(frame: Frame) -> Any:
        value = run(frame)
        if type(value) is dict:
            try:
                return value[key]
            except KeyError:
                raise access.missing(key) from None
        return access.item(value, key)

    return read


def _optional_field(run: Run, key: str, operand_type: CelType, field_type: CelType) -> Run:
    """Return the closure for `a.?key`. An object's field that is null counts as absent."""
    if operand_type.kind != "object":
        return _with_optional_conversion(
            lambda frame: access.optional_item(run(frame), key), optional_of(field_type)
        )

    def read(frame: Frame) -> Optional:
        option = access.optional_item(run(frame), key)
        return NONE if option.value is None else option

    return _with_optional_conversion(read, optional_of(field_type))


def _fallback(first: Run, other: Code, *, bare: bool) -> Run:
    """Compile `a.or(b)`, or `a.orValue(b)` if `bare`; b is evaluated lazily."""
    run = other.run
    cost = other.cost

    def either(frame: Frame) -> Any:
        option = first(frame)
        if option.present:
            return option.value if bare else option
        frame[0] -= cost
        return run(frame)

    return either


def _build_list(frame: Frame, runs: list[Run], optional: list[bool]) -> list[Any]:
    present_values = []
    for run, is_optional in zip(runs, optional, strict=True):
        value = run(frame)
        if not is_optional:
            present_values.append(value)
        elif value.present:
            present_values.append(value.value)
    return present_values


def _build_map(frame: Frame, parts: list[tuple[Run, Run, bool]]) -> dict[Any, Any]:
    result: dict[Any, Any] = {}
    for key_of, value_of, optional in parts:
        key = key_of(frame)
        value = value_of(frame)
        if optional:
            if not value.present:
                continue
            value = value.value
        if type(key) is float or not isinstance(key, str | int):
            raise EvaluationError(f"unsupported key type: {type(key).__name__}")
        if key in result:
            raise EvaluationError(f"Failed with repeated key: {key}")
        result[key] = value
    return result
