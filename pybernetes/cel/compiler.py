"""Compiles a type-checked AST into a Python function that reads its variables from a frame.

Each node becomes a closure that takes the frame. For example, `self.replicas > 1` becomes roughly
`lambda frame: frame[1]["replicas"] > 1`.

Variables hold JSON trees, in which a timestamp, for example, is still a string. Such a scalar is
*converted* to its CEL value when it is read. The items of a list or map are converted only when the
list or map is used as a whole (`compile_converted`).

Unconditional costs are summed at compile time and charged up front; costs that depend on values or
branches are charged at run time. The small numbers that are added to costs reproduce what cel-go
charges for the same expression.

Source: cel-go interpreter/runtimecost.go and decorators.go, with the options of Kubernetes.
"""

from typing import Any, Final, NamedTuple

from . import access, loops
from .access import Frame, Run
from .calls import call, equality, membership
from .conversions import CONVERSION_NAMES
from .errors import EvaluationError
from .logic import Operand, conditional, logic
from .overloads import LIST_CREATE_COST, MAP_CREATE_COST, OBJECT_CREATE_COST
from .scope import Scope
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
from .values import NONE, Object, Optional

_FOLDING_BUDGET: Final = 1 << 40
"""The budget for evaluating a conversion of a constant at compile time: no real limit."""
_CONTAINER_KINDS: Final = ("list", "map", "object", "optional", "dyn")
_INDEX_OPERATORS: Final = ("_[_]", "_[?_]")


class Code(NamedTuple):
    """A compiled subexpression."""

    run: Run
    cost: int
    """The minimum cost of one evaluation."""
    is_constant: bool = False
    is_path: bool = False
    """Whether this reads a variable, or a field or an item of something, as `a.b[0]` does.

    In cel-go, starting such a path costs 1, and each step costs 1 more.
    """


class Compiled(NamedTuple):
    """A compiled expression."""

    run: Run
    cost: int
    variables: tuple[tuple[str, int], ...]
    """The name and frame slot of each variable."""
    slot_count: int
    shares_constants: bool
    """Whether the result may contain a constant list or map, which all evaluations share."""


def compile_tree(tree: Node, scope: Scope) -> Compiled:
    """Compile a checked tree."""
    compiler = _Compiler(scope)
    code = compiler.compile_converted(tree)
    shares_constants = compiler.shares_constants and tree.type.kind in _CONTAINER_KINDS
    return Compiled(
        code.run,
        code.cost,
        variables=tuple(compiler.global_slots.items()),
        slot_count=compiler.slot_count,
        shares_constants=shares_constants,
    )


class _Compiler:
    def __init__(self, scope: Scope) -> None:
        self.scope = scope
        self.global_slots: dict[str, int] = {}
        """The frame slots of the variables that the expression references."""
        self.local_slots: dict[str, int] = {}
        """The frame slots of the loop and `cel.bind` variables that are in scope."""
        self.slot_count = 1
        """The number of frame slots so far, including slot 0 for the budget."""
        self.shares_constants = False
        """Whether a constant list or map was built, which all evaluations share."""

    def allocate_slot(self) -> int:
        self.slot_count += 1
        return self.slot_count - 1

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
            case Conditional():
                return self.compile_conditional(node)
            case List():
                return self.compile_list(node)
            case Map():
                return self.compile_map(node)
            case Loop():
                return self.compile_loop(node)
            case Bind():
                return self.compile_bind(node)
            case NewObject():
                return self.compile_new_object(node)
        raise AssertionError(node)

    def compile_converted(self, node: Node) -> Code:
        """Compile a node, converting the contents of lists and maps to CEL values."""
        code = self.compile(node)
        if not code.is_path or node.type.kind not in ("list", "map"):
            return code
        convert = access.converter_for(node.type)
        if convert is None:
            return code
        run = code.run
        return code._replace(run=lambda frame: convert(run(frame)))

    def compile_name(self, node: Name) -> Code:
        if (slot := self.local_slots.get(node.name)) is None:
            if (constant := self.scope.constant(node.name)) is not None:
                _, value = constant
                return _constant(value)
            if (slot := self.global_slots.get(node.name)) is None:
                slot = self.global_slots[node.name] = self.allocate_slot()
        return Code(access.variable(slot, node.type), cost=1, is_path=True)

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
        run_operand = operand.run
        if node.is_has:
            of_object = unwrapped_type.kind == "object"
            return Code(
                lambda frame: access.has(run_operand(frame), key, of_object=of_object), operand.cost
            )
        cost = _cost_with_step(operand)
        if node.optional or operand_type.kind == "optional":
            return Code(
                access.optional_field(run_operand, key, unwrapped_type, node.type.parameters[0]),
                cost,
                is_path=True,
            )
        if operand_type.kind == "object":
            slot = None  # if the operand is a variable, reading its slot directly saves a call
            if isinstance(node.operand, Name):
                slot = self.local_slots.get(
                    node.operand.name, self.global_slots.get(node.operand.name)
                )
            read = access.field(run_operand, key, slot)
        else:
            read = access.entry_reader(run_operand, key)
        return Code(access.with_conversion(read, node.type), cost, is_path=True)

    def compile_call(self, node: Call) -> Code:
        """Compile a call of a function or an operator."""
        if node.function in _INDEX_OPERATORS:
            return self.compile_index(node)
        # `size` does not look at the items, and for equality they are converted below if needed.
        converts_items = node.function not in ("size", "_==_", "_!=_")
        codes = [
            self.compile_converted(argument) if converts_items else self.compile(argument)
            for argument in node.arguments
        ]
        cost = sum(code.cost for code in codes)
        if node.function in ("or", "orValue") and node.member and len(codes) == 2:
            option, fallback = codes
            run = _fallback(option.run, fallback, unwraps=node.function == "orValue")
            return Code(run, option.cost)
        if node.function in ("_==_", "_!=_"):
            if not _needs_no_conversion(node):
                codes = [self.compile_converted(argument) for argument in node.arguments]
            run, call_cost = equality(node, [code.run for code in codes])
        elif node.function == "@in":
            run, call_cost = membership(
                node, [code.run for code in codes], is_container_constant=codes[1].is_constant
            )
        else:
            run, call_cost = call(node, [code.run for code in codes])
        is_conversion = node.function in CONVERSION_NAMES
        if is_conversion and codes and all(code.is_constant for code in codes):
            # Evaluate a call such as `int("1")` now, in a frame that holds only a budget.
            return _constant(run([_FOLDING_BUDGET]))
        return Code(run, cost + call_cost)

    def compile_index(self, node: Call) -> Code:
        """Compile `a[b]` or `a[?b]`."""
        container, subscript = (self.compile(argument) for argument in node.arguments)
        run_container = container.run
        run_index = subscript.run
        container_type = node.arguments[0].type
        cost = _cost_with_step(container) + _nested_cost(subscript)
        if node.function == "_[?_]":

            def optional_item(frame: Frame) -> Optional:
                return access.optional_item(run_container(frame), run_index(frame))

            return Code(
                access.with_optional_conversion(optional_item, node.type), cost, is_path=True
            )
        if container_type.kind == "map" and node.arguments[1].type.kind == "string":

            def entry(frame: Frame) -> Any:
                key = run_index(frame)
                try:
                    return run_container(frame)[key]
                except KeyError:
                    raise access.no_such_key_error(key) from None

            return Code(access.with_conversion(entry, node.type), cost, is_path=True)

        def item(frame: Frame) -> Any:
            return access.item(run_container(frame), run_index(frame))

        return Code(access.with_conversion(item, node.type), cost, is_path=True)

    def compile_logic(self, node: Logic) -> Code:
        """Compile `&&` or `||`. Only the first term is always evaluated, and charged up front."""
        codes = [self.compile(term) for term in node.terms]
        terms = [Operand(code.run, code.cost) for code in codes]
        all_bool = all(term.type.kind == "bool" for term in node.terms)
        return Code(logic(terms, stop_at=node.is_or, is_bool=all_bool), codes[0].cost)

    def compile_conditional(self, node: Conditional) -> Code:
        """Compile `a ? b : c`."""
        condition = self.compile(node.condition)
        if_true = self.compile_converted(node.if_true)
        if_false = self.compile_converted(node.if_false)
        branches = [Operand(code.run, _nested_cost(code)) for code in (if_true, if_false)]
        run, branch_cost = conditional(
            condition.run, *branches, is_bool=node.condition.type.kind == "bool"
        )
        return Code(run, condition.cost + branch_cost)

    def compile_entries(self, entries: list[Entry]) -> list[Code]:
        return [self.compile_converted(entry.value) for entry in entries]

    def compile_list(self, node: List) -> Code:
        codes = self.compile_entries(node.items)
        runs = [code.run for code in codes]
        cost = sum(code.cost for code in codes) + LIST_CREATE_COST
        optional_flags = [entry.optional for entry in node.items]
        if any(optional_flags):
            return Code(lambda frame: _build_list(frame, runs, optional_flags), cost)
        if all(code.is_constant for code in codes):
            self.shares_constants = True
            return _constant([run([0]) for run in runs])  # constants ignore the frame `[0]`
        if len(runs) == 1:
            (only,) = runs
            return Code(lambda frame: [only(frame)], cost)
        return Code(lambda frame: [run(frame) for run in runs], cost)

    def compile_map(self, node: Map) -> Code:
        keys = [self.compile_converted(entry.key) for entry in node.entries]
        values = self.compile_entries(node.entries)
        parts = [
            (key.run, value.run, entry.optional)
            for key, value, entry in zip(keys, values, node.entries, strict=True)
        ]
        has_optional = any(entry.optional for entry in node.entries)
        if all(code.is_constant for code in (*keys, *values)) and not has_optional:
            self.shares_constants = True
            return _constant(_build_map([0], parts))
        cost = sum(code.cost for code in (*keys, *values)) + MAP_CREATE_COST
        return Code(lambda frame: _build_map(frame, parts), cost)

    def compile_new_object(self, node: NewObject) -> Code:
        """Compile the construction of an object, such as `Object.spec{replicas: 3}`."""
        codes = self.compile_entries(node.fields)
        parts = [
            (entry.key, code.run, entry.optional)
            for entry, code in zip(node.fields, codes, strict=True)
        ]
        object_type = node.type

        def run(frame: Frame) -> Object:
            result = Object()
            result.cel_type = object_type
            for key, run_value, is_optional in parts:
                evaluated = run_value(frame)
                if not is_optional:
                    result[key] = evaluated
                elif evaluated.present:
                    result[key] = evaluated.value
            return result

        return Code(run, sum(code.cost for code in codes) + OBJECT_CREATE_COST)

    def compile_within(self, slots: dict[str, int], node: Node) -> Code:
        """Compile a node with additional local variables in scope."""
        outer = self.local_slots
        self.local_slots = self.local_slots | slots
        code = self.compile_converted(node)
        self.local_slots = outer
        return code

    def compile_loop(self, node: Loop) -> Code:
        """Compile a macro such as `all` or `map`, with the costs of its expansion in cel-go."""
        collection = self.compile(node.collection)
        slots = {name: self.allocate_slot() for name in node.names}
        variable_slots = tuple(slots.values())
        condition = self.compile_within(slots, node.condition) if node.condition else None
        cost = collection.cost + 1
        if node.macro in ("all", "exists") and condition:
            is_exists = node.macro == "exists"
            iteration_cost = loops.EXISTS_ITERATION_COST if is_exists else loops.ALL_ITERATION_COST
            iterate = loops.iterator(
                collection.run, variable_slots, iteration_cost + condition.cost
            )
            run = loops.quantifier(
                iterate, condition.run, stop_at=is_exists, exit_cost=iteration_cost - 1
            )
            return Code(run, cost)
        iterate = loops.iterator(collection.run, variable_slots, condition.cost if condition else 0)
        if node.macro == "exists_one" and condition:
            return Code(loops.exactly_one(iterate, condition.run), cost + 1)
        # `filter` has no transform: its result is the item itself.
        transform_node = node.transform or Name(
            at=0, name=node.names[0], type=node.type.parameters[0]
        )
        transform = self.compile_within(slots, transform_node)
        filter_by = condition.run if condition else None
        if node.macro in ("transformMap", "transformMapEntry"):
            key_slot = variable_slots[0] if node.macro == "transformMap" else None
            cost_per_result = transform.cost + (3 if key_slot else 2)
            return Code(
                loops.collect_map(iterate, filter_by, key_slot, transform.run, cost_per_result),
                cost,
            )
        cost_per_result = (
            transform.cost + loops.APPEND_COST + (0 if transform.is_constant else LIST_CREATE_COST)
        )
        return Code(loops.collect_list(iterate, filter_by, transform.run, cost_per_result), cost)

    def compile_bind(self, node: Bind) -> Code:
        """Compile `cel.bind(name, value, body)`, `value.optMap(name, body)` or `optFlatMap`."""
        value = self.compile(node.value)
        slot = self.allocate_slot()
        body = self.compile_within({node.name: slot}, node.body)
        run_value = value.run
        run_body = body.run
        if not node.optional:

            def bound(frame: Frame) -> Any:
                frame[slot] = run_value(frame)
                return run_body(frame)

            return Code(bound, value.cost + body.cost)
        is_flat = node.is_flat
        cost_if_present = value.cost + body.cost + (1 if node.is_flat else 2)

        def mapped(frame: Frame) -> Optional:
            option = run_value(frame)
            if not option.present:
                frame[0] -= 1
                return NONE
            frame[0] -= cost_if_present
            frame[slot] = option.value
            result = run_body(frame)
            return result if is_flat else Optional(result)

        return Code(mapped, value.cost + 1)


def _constant(value: Any) -> Code:
    return Code(lambda frame: value, 0, is_constant=True)


def _cost_with_step(operand: Code) -> int:
    """Return the cost of an operand and of reading one of its fields or items."""
    return operand.cost + (1 if operand.is_path else 2)


def _nested_cost(code: Code) -> int:
    """Return the cost of an index or a branch of `? :`, where starting a path is free."""
    return code.cost - 1 if code.is_path else code.cost


def _needs_no_conversion(node: Call) -> bool:
    """Whether no argument needs a conversion from its JSON form."""
    return all(access.converter_for(argument.type) is None for argument in node.arguments)


def _fallback(run_option: Run, fallback: Code, *, unwraps: bool) -> Run:
    """Compile `a.or(b)`, or `a.orValue(b)` if `unwraps`; b is evaluated lazily."""
    run_fallback = fallback.run
    cost = fallback.cost

    def either(frame: Frame) -> Any:
        option = run_option(frame)
        if option.present:
            return option.value if unwraps else option
        frame[0] -= cost
        return run_fallback(frame)

    return either


def _build_list(frame: Frame, runs: list[Run], optional_flags: list[bool]) -> list[Any]:
    present_values = []
    for run, is_optional in zip(runs, optional_flags, strict=True):
        value = run(frame)
        if not is_optional:
            present_values.append(value)
        elif value.present:
            present_values.append(value.value)
    return present_values


def _build_map(frame: Frame, parts: list[tuple[Run, Run, bool]]) -> dict[Any, Any]:
    result: dict[Any, Any] = {}
    for key_of, value_of, is_optional in parts:
        key = key_of(frame)
        value = value_of(frame)
        if is_optional:
            if not value.present:
                continue
            value = value.value
        if type(key) is float or not isinstance(key, str | int):
            raise EvaluationError(f"unsupported key type: {type(key).__name__}")
        if key in result:
            raise EvaluationError(f"Failed with repeated key: {key}")
        result[key] = value
    return result
