"""The CEL type checker: it annotates the parser's tree with types and overloads, in place.

It works from the leaves up. A type that is not known yet, such as that of the items of `[]`, is a
type parameter, which `bindings.fits` binds when it compares types. A node with an error gets the
type ERROR, which fits everything, so that one mistake is reported once.

A leading dot, as in `.a`, makes a name global.

cel-go expands macros before it checks them, so some messages name functions of those expansions.

Source: cel-go checker/checker.go.
"""

from collections.abc import Mapping
from typing import Final

from . import types
from .issues import Issues
from .literals import check_literals, check_uniform
from .overloads import Overload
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
from .types import BOOL, DYN, ERROR, INT, CelType
from .unify import Bindings, more_general

_UNKNOWN_KINDS: Final = ("dyn", "error", "parameter")
_SIMPLE_KINDS: Final = frozenset(("bool", "int", "uint", "double", "string", "bytes"))
_MIXED_LIST_FUNCTIONS: Final = ("format",)
"""Functions that accept heterogeneous lists: `"%d %s".format([1, "a"])`."""


def check(tree: Node, scope: Scope, issues: Issues) -> frozenset[str]:
    """Set the type of every node and the overloads of every call; report type errors.

    Returns the variables and constants that the expression references.
    """
    checker = _Checker(scope, issues)
    checker.check(tree)
    for node in checker.nodes:
        node.type = checker.bindings.resolved(node.type, unbound_as_dyn=True)
    if not issues.found:
        check_literals(checker.nodes, issues)
        check_uniform(checker.uniform_literals, issues)
    return frozenset(checker.referenced_names)


def _surely_differ(actual: CelType, expected: CelType) -> bool:
    """Fast check for a definite type mismatch; most functions take simple types."""
    return (
        actual.kind != expected.kind
        and actual.kind in _SIMPLE_KINDS
        and expected.kind in _SIMPLE_KINDS
    )


class _Checker:
    def __init__(self, scope: Scope, issues: Issues) -> None:
        self.scope = scope
        self.issues = issues
        self.bindings = Bindings()
        self.locals: dict[str, CelType] = {}
        self.nodes: list[Node] = []
        """All nodes checked so far, whose type parameters are resolved at the end."""
        self.referenced_names: set[str] = set()
        self.uniform_literals: list[List | Map] = []
        """Lists and maps whose items must be of one type."""
        self.allows_mixed_types = False
        """Whether the current node is inside a call whose arguments may be heterogeneous."""

    def check(self, node: Node) -> CelType:
        """Check a node and return its type, which may contain unresolved type parameters."""
        match node:
            case Literal():
                pass
            case Call():
                node.type = self.check_call(node)
            case Select():
                node.type = self.check_select(node)
            case Name():
                node.type = self.check_name(node)
            case Logic():
                node.type = self.check_logic(node)
            case Conditional():
                node.type = self.check_conditional(node)
            case List():
                node.type = types.list_of(
                    self.common_item_type(node.items) or self.bindings.new_variable()
                )
                if not self.allows_mixed_types:
                    self.uniform_literals.append(node)
            case Map():
                key, value = self.common_entry_types(node.entries)
                node.type = types.map_of(key, value)
                if not self.allows_mixed_types:
                    self.uniform_literals.append(node)
            case Loop():
                node.type = self.check_loop(node)
            case Bind():
                node.type = self.check_bind(node)
            case NewObject():
                node.type = self.check_new_object(node)
        self.nodes.append(node)
        return node.type

    def check_and_resolve(self, node: Node) -> CelType:
        """Check a node and return its type with the bound type parameters substituted."""
        return self.bindings.resolved(self.check(node))

    def check_name(self, node: Name) -> CelType:
        name = node.name
        if (local := self.locals.get(name)) is not None:
            return local
        declared = self.scope.named(name.removeprefix("."))
        if declared is None:
            self.issues.report(node.at, f"undeclared reference to '{name}' (in container '')")
            return ERROR
        node.name = name.removeprefix(".")
        self.referenced_names.add(node.name)
        return declared

    def check_select(self, node: Select) -> CelType:
        if not node.is_has and not node.optional and (dotted := self.qualified_name(node)):
            declared = self.scope.named(dotted)
            if declared is not None:
                # `a.b.c` is one qualified name. An empty `field` tells the compiler to read only
                # the operand.
                self.referenced_names.add(dotted)
                node.key = dotted
                node.operand = Name(at=node.at, name=dotted, type=declared)
                node.field = ""
                return declared
        operand_type = self.check_and_resolve(node.operand)
        is_operand_optional = operand_type.kind == "optional"
        field_type = self.check_field(
            node, operand_type.parameters[0] if is_operand_optional else operand_type
        )
        if node.is_has:
            return BOOL
        return types.optional_of(field_type) if is_operand_optional or node.optional else field_type

    def check_field(self, node: Select, target: CelType) -> CelType:
        node.key = node.field
        if target.kind == "map":
            return target.parameters[1]
        if target.kind == "object" and target.fields:
            field = target.fields(node.field)
            if field is None:
                self.issues.report(node.at, f"undefined field '{node.field}'")
                return ERROR
            node.key = field.key
            return field.type
        if target.kind == "parameter":
            self.bindings.fits([DYN], [target])  # binds the parameter to dyn
        elif target.kind not in _UNKNOWN_KINDS:
            self.issues.report(node.at, f"type '{target}' does not support field selection")
        return DYN

    def qualified_name(self, node: Node) -> str:
        """Return the qualified name `a.b.c` of a select chain, unless `a` is a macro variable."""
        names: list[str] = []
        while isinstance(node, Select) and not node.optional and not node.is_has:
            names.append(node.field)
            node = node.operand
        if not isinstance(node, Name) or node.name in self.locals:
            return ""
        return ".".join([node.name.removeprefix("."), *names[::-1]])

    def check_call(self, node: Call) -> CelType:
        target = node.arguments[0] if node.member else None
        # `a.b.f(x)` may be a call of the function `a.b.f`, and not of a member of `a.b`.
        if target is not None and (prefix := self.qualified_name(target)):
            qualified = f"{prefix}.{node.function}"
            if self.scope.overloads.get(qualified):
                node.function = qualified
                node.member = False
                del node.arguments[0]
        outer_allows_mixed_types = self.allows_mixed_types
        if node.function in _MIXED_LIST_FUNCTIONS:
            self.allows_mixed_types = True
        for argument in self.check_left_chain(node):
            self.check(argument)
        self.allows_mixed_types = outer_allows_mixed_types
        node.function = node.function.removeprefix(".")
        overloads = self.scope.overloads.get(node.function)
        if not overloads:
            self.issues.report(
                node.at, f"undeclared reference to '{node.function}' (in container '')"
            )
            return ERROR
        return self.select_overloads(node, overloads)

    def check_left_chain(self, node: Call) -> list[Node]:
        """Check the left operands of a chain like `a + b + c`; return the unchecked arguments.

        A long chain is a deep tree, so this uses a loop instead of recursion.
        """
        calls: list[Call] = []
        first = node.arguments[0] if node.arguments else None
        while isinstance(first, Call) and first.function in ("_+_", "_-_", "_*_"):
            calls.append(first)
            first = first.arguments[0]
        if not calls or first is None:
            return node.arguments
        self.check(first)
        for call in reversed(calls):
            self.check(call.arguments[1])
            call.type = self.select_overloads(call, self.scope.overloads[call.function])
            self.nodes.append(call)
        return node.arguments[1:]

    def select_overloads(self, node: Call, overloads: tuple[Overload, ...]) -> CelType:
        """Select the matching overloads and return their result type; dyn if those differ."""
        actual = [argument.type for argument in node.arguments]
        matches: list[Overload] = []
        result: CelType | None = None
        for overload in overloads:
            if overload.member != node.member or len(overload.parameters) != len(actual):
                continue
            if any(map(_surely_differ, actual, overload.parameters)):
                continue
            *expected, returned = self.bindings.with_new_variables(
                [*overload.parameters, overload.result]
            )
            if self.bindings.fits(actual, expected):
                matches.append(overload)
                returned = self.bindings.resolved(returned)
                if result is None:
                    result = returned
                elif result.kind != "dyn" and returned != result:
                    result = DYN
        if result is None:
            type_names = [
                str(self.bindings.resolved(type_, unbound_as_dyn=True)) for type_ in actual
            ]
            receiver = f"{type_names.pop(0)}." if node.member else ""
            self.issues.report(
                node.at,
                f"found no matching overload for '{node.function}' applied to "
                f"'{receiver}({', '.join(type_names)})'",
            )
            return ERROR
        node.overloads = tuple(matches)
        # Appending to a list of type set or map keeps its list type.
        if node.function == "_+_" and actual[0].keys is not None:
            return actual[0]
        return result

    def check_logic(self, node: Logic) -> CelType:
        for term in node.terms:
            self.expect(term, BOOL)
        return BOOL

    def expect(self, node: Node, expected: CelType) -> None:
        """Check a node that must have a given type."""
        if not self.bindings.fits([self.check(node)], [expected]):
            actual_type = self.bindings.resolved(node.type)
            self.issues.report(node.at, f"expected type '{expected}' but found '{actual_type}'")

    def check_conditional(self, node: Conditional) -> CelType:
        actual = [self.check(part) for part in (node.condition, node.if_true, node.if_false)]
        branch_type = self.bindings.new_variable()
        if not self.bindings.fits(actual, [BOOL, branch_type, branch_type]):
            type_names = ", ".join(
                str(self.bindings.resolved(type_, unbound_as_dyn=True)) for type_ in actual
            )
            self.issues.report(
                node.at, f"found no matching overload for '_?_:_' applied to '({type_names})'"
            )
            return ERROR
        return self.bindings.resolved(branch_type)

    def common_item_type(self, entries: list[Entry]) -> CelType | None:
        """Return the common type of a list's values."""
        common: CelType | None = None
        for entry in entries:
            common = self.check_entry(common, entry)
        return common

    def common_entry_types(self, entries: list[Entry]) -> tuple[CelType, CelType]:
        """Return the common type of a map's keys, and that of its values."""
        key = value = None
        for entry in entries:
            key = self.check_entry(
                key, Entry(entry.key.at, key=None, value=entry.key, optional=False)
            )
            value = self.check_entry(value, entry)
        return key or self.bindings.new_variable(), value or self.bindings.new_variable()

    def check_entry(self, common: CelType | None, entry: Entry) -> CelType:
        """Check an entry's value; return its common type with the earlier entries, if any."""
        value_type = self.check(entry.value)
        if entry.optional:
            value_type = self.bindings.resolved(value_type)
            if value_type.kind == "optional":
                value_type = value_type.parameters[0]
            elif value_type.kind != "dyn":
                expected = types.optional_of(value_type)
                self.issues.report(
                    entry.value.at, f"expected type '{expected}' but found '{value_type}'"
                )
        if common is None:
            return value_type
        if self.bindings.fits([common], [value_type]):
            return more_general(common, value_type)
        return DYN  # rejected later, except as an argument of `format`

    def check_new_object(self, node: NewObject) -> CelType:
        object_type = self.scope.object_type(node.name.removeprefix("."))
        if object_type is None or object_type.fields is None:
            self.issues.report(node.at, f"undeclared reference to '{node.name}' (in container '')")
            return ERROR
        for entry in node.fields:
            value_type = self.check_entry(None, entry)
            field = object_type.fields(entry.key)
            if field is None:
                self.issues.report(entry.at, f"undefined field '{entry.key}'")
            elif not self.bindings.fits([field.type], [value_type]):
                self.issues.report(
                    entry.at,
                    f"expected type of field '{entry.key}' is '{field.type}' but provided type is "
                    f"'{self.bindings.resolved(value_type)}'",
                )
            else:
                entry.key = field.key
        return object_type

    def check_within(
        self, variables: Mapping[str, CelType], node: Node, expected: CelType | None
    ) -> CelType:
        """Check a node with additional local variables in scope."""
        outer = self.locals
        self.locals = {**self.locals, **variables}
        try:
            if expected is not None:
                self.expect(node, expected)
                return expected
            return self.check(node)
        finally:
            self.locals = outer

    def check_bind(self, node: Bind) -> CelType:
        value_type = self.check_and_resolve(node.value)
        if node.optional:
            if value_type.kind == "optional":
                value_type = value_type.parameters[0]
            elif value_type.kind in _UNKNOWN_KINDS:
                value_type = DYN
            else:
                self.issues.report(
                    node.at,
                    f"found no matching overload for 'hasValue' applied to '{value_type}.()'",
                )
                return ERROR
        body_type = self.check_within({node.name: value_type}, node.body, expected=None)
        if not node.optional:
            return body_type
        if not node.is_flat:
            return types.optional_of(body_type)
        result = types.optional_of(self.bindings.new_variable())
        if not self.bindings.fits([body_type], [result]):
            resolved_body_type = self.bindings.resolved(body_type)
            self.issues.report(
                node.at,
                "found no matching overload for '_?_:_' applied to "
                f"'(bool, {resolved_body_type}, optional_type(dyn))'",
            )
        return self.bindings.resolved(result)

    def check_loop(self, node: Loop) -> CelType:
        variables = self.variable_types(node)
        if node.condition:
            self.check_within(variables, node.condition, BOOL)
        transform_type = (
            self.check_within(variables, node.transform, expected=None) if node.transform else None
        )
        match node.macro:
            case "filter":
                return types.list_of(variables[node.names[0]])
            case "map" | "transformList":
                return types.list_of(transform_type or DYN)
            case "transformMap":
                return types.map_of(variables[node.names[0]], transform_type or DYN)
            case "transformMapEntry":
                result = types.map_of(self.bindings.new_variable(), self.bindings.new_variable())
                if transform_type and not self.bindings.fits([transform_type], [result]):
                    actual_type = self.bindings.resolved(transform_type, unbound_as_dyn=True)
                    self.issues.report(
                        node.at,
                        "found no matching overload for 'cel.@mapInsert' applied to "
                        f"'(map(dyn, dyn), {actual_type})'",
                    )
                return self.bindings.resolved(result)
        return BOOL  # the other macros are tests, such as `all` and `exists`

    def variable_types(self, node: Loop) -> dict[str, CelType]:
        """Return the types of the variables of a macro."""
        range_type = self.check_and_resolve(node.collection)
        if range_type.kind == "list":
            key_type = INT
            value_type = range_type.parameters[0]
        elif range_type.kind == "map":
            key_type = range_type.parameters[0]
            value_type = range_type.parameters[1]
        elif range_type.kind in _UNKNOWN_KINDS:
            self.bindings.fits([DYN], [range_type])  # binds a type parameter to dyn
            key_type = value_type = DYN
        else:
            self.issues.report(
                node.collection.at,
                f"expression of type '{range_type}' cannot be range of a comprehension "
                "(must be list, map, or dynamic)",
            )
            key_type = value_type = ERROR
        if len(node.names) == 1:
            return {node.names[0]: value_type if range_type.kind == "list" else key_type}
        return dict(zip(node.names, (key_type, value_type), strict=True))
