"""Compiles a type-checked AST into a Python function that reads its variables from a frame.

Unconditional costs are summed at compile time and charged up front; costs that depend on values or
branches are charged at run time. Source: cel-go interpreter/runtimecost.go and decorators.go, with
the options of Kubernetes.
"""

from typing import Any, Final, NamedTuple

from . import access, loops
from .access import Frame, Run
from .calls import call, equality, membership
from .conversions import NAMES
from .errors import EvaluationError
from .logic import choice, logic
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

_LIST: Final = 10
_MAP: Final = 30
_OBJECT: Final = 40
_CONTAINER_KINDS: Final = ("list", "map", "object", "optional", "dyn")
_INDEXES: Final = ("_[_]", "_[?_]")


class Code(NamedTuple):
    """A compiled subexpression."""

    run: Run
    cost: int
    """The minimum cost of one evaluation."""
    constant: bool = False
    path: bool = False
    """Whether this is a variable or attribute path, which costs one less as a branch or index."""


class Compiled(NamedTuple):
    """A compiled expression."""

    run: Run
    cost: int
    variables: tuple[tuple[str, int], ...]
    """The name and frame slot of each variable."""
    size: int
    """The number of slots in a frame."""
    shares: bool
    """Whether the result can hold lists and maps that belong to the program."""


def compile_tree(tree: Node, scope: Scope) -> Compiled:
    """Compile a checked tree."""
    compiler = _Compiler(scope)
    code = compiler.value(tree)
    shares = compiler.shares and tree.type.kind in _CONTAINER_KINDS
    return Compiled(code.run, code.cost, tuple(compiler.slots.items()), compiler.size, shares)


class _Compiler:
    def __init__(self, scope: Scope) -> None:
        self.scope = scope
        self.slots: dict[str, int] = {}
        """The frame slots of the variables that the expression references."""
        self.locals: dict[str, int] = {}
        self.size = 1
        self.shares = False

    def slot(self) -> int:
        self.size += 1
        return self.size - 1

    def compile(self, node: Node) -> Code:
        """Compile a node. Lists and maps from JSON trees are not converted."""
        match node:
            case Literal(value=value):
                return _constant(value)
            case Name():
                return self.name(node)
            case Select():
                return self.select(node)
            case Call():
                return self.call(node)
            case Logic():
                return self.logic(node)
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
                return self.make(node)
        raise AssertionError(node)

    def value(self, node: Node) -> Code:
        """Compile a node, converting the contents of lists and maps to CEL values."""
        code = self.compile(node)
        if not code.path or node.type.kind not in ("list", "map"):
            return code
        if (read := access.reader(node.type)) is None:
            return code
        run = code.run
        convert = read
        return code._replace(run=lambda frame: convert(run(frame)))

    def name(self, node: Name) -> Code:
        if (slot := self.locals.get(node.name)) is None:
            if (constant := self.scope.constant(node.name)) is not None:
                return _constant(constant[1])
            if (slot := self.slots.get(node.name)) is None:
                slot = self.slots[node.name] = self.slot()
        return Code(access.variable(slot, node.type), 1, path=True)

    def select(self, node: Select) -> Code:
        if not node.field and isinstance(node.operand, Name):
            return self.name(node.operand)
        of = self.compile(node.operand)
        kind = node.operand.type
        key = node.key
        inner = kind.parameters[0] if kind.kind == "optional" else kind
        run = of.run
        if node.test:
            of_object = inner.kind == "object"
            return Code(lambda frame: access.has(run(frame), key, of_object=of_object), of.cost)
        cost = of.cost + (1 if of.path else 2)
        if node.optional or kind.kind == "optional":
            return Code(_optional_field(run, key, inner, node.type.parameters[0]), cost, path=True)
        if kind.kind == "object":
            slot = None
            if isinstance(node.operand, Name):
                slot = self.locals.get(node.operand.name, self.slots.get(node.operand.name))
            read = access.field(run, key, slot)
        else:
            read = _entry(run, key)
        return Code(_converted(read, node.type), cost, path=True)

    def call(self, node: Call) -> Code:
        if node.function in _INDEXES:
            return self.index(node)
        converts = node.function not in ("size", "_==_", "_!=_")
        codes = [self.value(one) if converts else self.compile(one) for one in node.arguments]
        cost = sum(code.cost for code in codes)
        if node.function in ("or", "orValue") and node.member and len(codes) == 2:
            return Code(
                _fallback(codes[0].run, codes[1], bare=node.function == "orValue"), codes[0].cost
            )
        if node.function in ("_==_", "_!=_"):
            if not _is_plain(node):
                codes = [self.value(one) for one in node.arguments]
            run, call_cost = equality(node, [code.run for code in codes])
        elif node.function == "@in":
            run, call_cost = membership(
                node, [code.run for code in codes], constant=codes[1].constant
            )
        else:
            run, call_cost = call(node, [code.run for code in codes])
        if node.function in NAMES and all(code.constant for code in codes) and codes:
            return _constant(run([1 << 40]))
        return Code(run, cost + call_cost)

    def index(self, node: Call) -> Code:
        of, at = (self.compile(one) for one in node.arguments)
        run = of.run
        index = at.run
        kind = node.arguments[0].type
        cost = of.cost + at.cost + (1 if of.path else 2) - at.path
        if node.function == "_[?_]":
            return Code(
                _converted_option(lambda f: access.found(run(f), index(f)), node.type),
                cost,
                path=True,
            )
        if kind.kind == "map" and node.arguments[1].type.kind == "string":

            def entry(frame: Frame) -> Any:
                key = index(frame)
                try:
                    return run(frame)[key]
                except KeyError:
                    raise access.missing(key) from None

            return Code(_converted(entry, node.type), cost, path=True)
        return Code(_converted(lambda f: access.item(run(f), index(f)), node.type), cost, path=True)

    def logic(self, node: Logic) -> Code:
        codes = [self.compile(term) for term in node.terms]
        terms = [(code.run, code.cost) for code in codes]
        all_bool = all(term.type.kind == "bool" for term in node.terms)
        return Code(logic(terms, end=node.either, known=all_bool), codes[0].cost)

    def choice(self, node: Choice) -> Code:
        test = self.compile(node.test)
        yes = self.value(node.yes)
        no = self.value(node.no)
        branches = [(code.run, code.cost - code.path) for code in (yes, no)]
        run, more = choice(test.run, *branches, known=node.test.type.kind == "bool")
        return Code(run, test.cost + more)

    def entries(self, entries: list[Entry]) -> list[Code]:
        return [self.value(entry.value) for entry in entries]

    def list(self, node: List) -> Code:
        codes = self.entries(node.items)
        runs = [code.run for code in codes]
        if any(entry.optional for entry in node.items):
            marks = [entry.optional for entry in node.items]
            run: Run = lambda frame: _present(frame, runs, marks)  # noqa: E731
        elif all(code.constant for code in codes):
            self.shares = True
            return _constant([run([0]) for run in runs])
        elif len(runs) == 1:
            (only,) = runs
            run = lambda frame: [only(frame)]  # noqa: E731
        else:
            run = lambda frame: [run(frame) for run in runs]  # noqa: E731
        return Code(run, sum(code.cost for code in codes) + _LIST)

    def map(self, node: Map) -> Code:
        keys = [self.value(entry.key) for entry in node.entries]
        values = self.entries(node.entries)
        parts = [
            (key.run, value.run, entry.optional)
            for key, value, entry in zip(keys, values, node.entries, strict=True)
        ]
        run: Run = lambda frame: _map(frame, parts)  # noqa: E731
        if all(code.constant for code in (*keys, *values)) and not any(part[2] for part in parts):
            self.shares = True
            return _constant(run([0]))
        return Code(run, sum(code.cost for code in (*keys, *values)) + _MAP)

    def make(self, node: Make) -> Code:
        codes = self.entries(node.fields)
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

        return Code(run, sum(code.cost for code in codes) + _OBJECT)

    def within(self, slots: dict[str, int], node: Node) -> Code:
        """Compile a node with additional local variables in scope."""
        outer = self.locals
        self.locals = self.locals | slots
        code = self.value(node)
        self.locals = outer
        return code

    def loop(self, node: Loop) -> Code:
        over = self.compile(node.range)
        slots = {name: self.slot() for name in node.names}
        indexes = tuple(slots.values())
        test = self.within(slots, node.test) if node.test else None
        cost = over.cost + 1
        if node.macro in ("all", "exists") and test:
            is_exists = node.macro == "exists"
            iteration_cost = loops.EXISTS_STEP if is_exists else loops.ALL_STEP
            each = loops.steps(over.run, indexes, iteration_cost + test.cost)
            return Code(
                loops.quantifier(each, test.run, end=is_exists, exit_cost=iteration_cost - 1), cost
            )
        each = loops.steps(over.run, indexes, test.cost if test else 0)
        if node.macro == "exists_one" and test:
            return Code(loops.exactly_one(each, test.run), cost + 1)
        step = self.within(
            slots, node.step or Name(at=0, name=node.names[0], type=node.type.parameters[0])
        )
        filter_by = test.run if test else None
        if node.macro in ("transformMap", "transformMapEntry"):
            key = indexes[0] if node.macro == "transformMap" else None
            step_cost = step.cost + (3 if key else 2)
            return Code(loops.mapping(each, filter_by, key, step.run, step_cost), cost)
        step_cost = step.cost + loops.APPEND_COST + (0 if step.constant else loops.LIST_CREATE_COST)
        return Code(loops.listing(each, filter_by, step.run, step_cost), cost)

    def bind(self, node: Bind) -> Code:
        value = self.compile(node.value)
        slot = self.slot()
        body = self.within({node.name: slot}, node.body)
        run_value = value.run
        run = body.run
        if not node.optional:

            def bound(frame: Frame) -> Any:
                frame[slot] = run_value(frame)
                return run(frame)

            return Code(bound, value.cost + body.cost)
        flat = node.flat
        more = value.cost + body.cost + (1 if node.flat else 2)

        def mapped(frame: Frame) -> Optional:
            option = run_value(frame)
            if not option.present:
                frame[0] -= 1
                return NONE
            frame[0] -= more
            frame[slot] = option.value
            result = run(frame)
            return result if flat else Optional(result)

        return Code(mapped, value.cost + 1)


def _constant(value: Any) -> Code:
    return Code(lambda frame: value, 0, constant=True)


def _is_plain(node: Call) -> bool:
    return all(access.reader(one.type) is None for one in node.arguments)


def _converted(run: Run, kind: CelType) -> Run:
    """Wrap a closure to convert its JSON result to the CEL type."""
    if (read := access.READ.get(kind.kind)) is None:
        return run
    convert = read
    return lambda frame: convert(run(frame))


def _converted_option(run: Run, kind: CelType) -> Run:
    """Wrap a closure that reads an optional value. If it is absent, the last step is free."""
    read = access.READ.get(kind.parameters[0].kind) if kind.kind == "optional" else None

    def converted(frame: Frame) -> Optional:
        option: Optional = run(frame)
        if not option.present:
            frame[0] += 1
        elif read:
            return Optional(read(option.value))
        return option

    return converted


def _entry(run: Run, key: str) -> Run:
    def read(frame: Frame) -> Any:
        value = run(frame)
        if type(value) is dict:
            try:
                return value[key]
            except KeyError:
                raise access.missing(key) from None
        return access.item(value, key)

    return read


def _optional_field(run: Run, key: str, of: CelType, kind: CelType) -> Run:
    if of.kind != "object":
        return _converted_option(lambda frame: access.found(run(frame), key), optional_of(kind))

    def read(frame: Frame) -> Optional:
        option = access.found(run(frame), key)
        return NONE if option.value is None else option

    return _converted_option(read, optional_of(kind))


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


def _present(frame: Frame, runs: list[Run], optional: list[bool]) -> list[Any]:
    present_values = []
    for run, is_optional in zip(runs, optional, strict=True):
        value = run(frame)
        if not is_optional:
            present_values.append(value)
        elif value.present:
            present_values.append(value.value)
    return present_values


def _map(frame: Frame, parts: list[tuple[Run, Run, bool]]) -> dict[Any, Any]:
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
