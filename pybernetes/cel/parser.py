"""The CEL parser: text to AST, by recursive descent.

The error messages imitate ANTLR, which cel-go uses: a token is "extraneous" if parsing can go on
without it, and otherwise "mismatched". `expecting` is the list of tokens that such a message names.

From the lowest precedence to the highest, the `parse_` methods call each other in this order:

    expression   a ? b : c
    logic        a || b, a && b
    binary       a < b, a + b, a * b
    unary        !a, -a
    member       a.b, a.f(b), a[b], A{b: c}
    primary      names, f(a), literals, (a), [a], {a: b}

Source: the grammar of cel-go, parser/gen/CEL.g4.
"""

from collections.abc import Callable
from typing import Any, Final

from . import macros
from .escaping import RESERVED
from .issues import Issues
from .lexer import Token, decode_bytes, decode_string, tokenize
from .tree import Call, Conditional, Entry, List, Literal, Logic, Map, Name, NewObject, Node, Select
from .types import BOOL, BYTES, DOUBLE, INT, NULL, STRING, UINT, CelType
from .values import Uint

LENGTH_MAX: Final = 100_000
"""Maximum characters in an expression, as in cel-go."""
DEPTH_MAX: Final = 250
"""Maximum nesting depth, as in cel-go."""

_LEVELS: Final = (("<", "<=", ">=", ">", "==", "!=", "in"), ("+", "-"), ("*", "/", "%"))
"""The binary operators, from the lowest precedence to the highest."""
_OPERATORS: Final = {
    sign: (level, "@in" if sign == "in" else f"_{sign}_")
    for level, signs in enumerate(_LEVELS)
    for sign in signs
}
"""The precedence of each operator, and the function that it calls."""
_NO_OPERATOR: Final = (-1, "")

_EXPRESSION_STARTS: Final = frozenset(
    (
        "[",
        "{",
        "(",
        ".",
        "-",
        "!",
        "true",
        "false",
        "null",
        "NUM_FLOAT",
        "NUM_INT",
        "NUM_UINT",
        "STRING",
        "BYTES",
        "IDENTIFIER",
    )
)
# Values of `expecting`, spelled exactly as in cel-go's error messages.
_NAMED_TOKENS: Final = ", NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}"
_EXPECT_EXPRESSION: Final = "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null'" + _NAMED_TOKENS
_EXPECT_FIELD: Final = "{'}', ',', '?', IDENTIFIER, ESC_IDENTIFIER}"
_AFTER_BRACKET: Final = {
    ")": "{'[', '{', '(', ')', '.', '-', '!', 'true', 'false', 'null'" + _NAMED_TOKENS,
    "]": "{'[', ']', '{', '(', '.', ',', '-', '!', '?', 'true', 'false', 'null'" + _NAMED_TOKENS,
    "}": "{'[', '{', '}', '(', '.', ',', '-', '!', '?', 'true', 'false', 'null'" + _NAMED_TOKENS,
}
"""The tokens that may follow an opening bracket, keyed by the matching closing bracket."""

_KEYWORD_LITERALS: Final[dict[str, tuple[CelType, Any]]] = {
    "true": (BOOL, True),
    "false": (BOOL, False),
    "null": (NULL, None),
}


class _Aborted(Exception):
    """Parsing stops at an unrecoverable syntax error."""


def parse(text: str, issues: Issues, *, binds: bool = False) -> Node | None:
    """Return the AST, or None after a fatal error; errors are reported to `issues`.

    `binds` enables the `cel.bind` macro.
    """
    if len(text) > LENGTH_MAX:
        issues.report(
            -1, f"expression code point size exceeds limit: size: {len(text)}, limit {LENGTH_MAX}"
        )
        return None
    parser = _Parser(text, issues, binds=binds)
    try:
        return parser.parse_all()
    except _Aborted:
        return None
    except RecursionError:
        parser.report_too_deep()
        return None


class _Parser:
    def __init__(self, text: str, issues: Issues, *, binds: bool) -> None:
        self.issues = issues
        self.binds = binds
        self.following = tokenize(text, issues.report)[::-1]
        """The tokens after `next`, reversed: `following[-1]` is the one that follows it."""
        self.next = self.following.pop()

    def parse_all(self) -> Node:
        tree = self.parse_expression()
        if self.next.kind != "<EOF>":
            is_last_token = self.following[-1].kind == "<EOF>"
            self.report_syntax_error("<EOF>", "extraneous" if is_last_token else "mismatched")
        return tree

    def report_syntax_error(self, expecting: str, error_kind: str = "mismatched") -> None:
        token = self.next
        self.issues.report(
            token.at, f"Syntax error: {error_kind} input '{token.text}' expecting {expecting}"
        )

    def take(self) -> Token:
        """Return the next token and advance. At the end, `next` stays at <EOF>."""
        token = self.next
        if self.following:
            self.next = self.following.pop()
        return token

    def accept(self, kind: str) -> bool:
        """Take the next token if it is of this kind; return whether it was."""
        if self.next.kind != kind:
            return False
        self.take()
        return True

    def expect(self, kind: str, expecting: str = "") -> Token:
        """Take a token of this kind. Report and skip one stray token before it, or else abort."""
        if self.next.kind != kind:
            if self.following and self.following[-1].kind == kind:
                self.report_syntax_error(expecting or f"'{kind}'", "extraneous")
                self.take()
            else:
                self.report_syntax_error(expecting or f"'{kind}'")
                raise _Aborted
        return self.take()

    def parse_expression(self, expecting: str = _EXPECT_EXPRESSION) -> Node:
        condition = self.parse_logic(expecting)
        if self.next.kind != "?":
            return condition
        offset = self.take().at
        if_true = self.parse_logic()
        self.expect(":")
        return Conditional(
            at=offset, condition=condition, if_true=if_true, if_false=self.parse_expression()
        )

    def parse_logic(self, expecting: str = _EXPECT_EXPRESSION) -> Node:
        """Parse `a && b || c && d`; one method handles both levels to save stack frames."""
        alternatives: list[Node] = []
        and_offset = or_offset = -1
        while True:
            terms = [self.parse_binary(0, expecting)]
            while self.next.kind == "&&":
                and_offset = self.take().at
                terms.append(self.parse_binary(0))
            alternatives.append(
                terms[0] if len(terms) == 1 else Logic(at=and_offset, is_or=False, terms=terms)
            )
            if self.next.kind != "||":
                break
            or_offset = self.take().at
        return (
            alternatives[0]
            if len(alternatives) == 1
            else Logic(at=or_offset, is_or=True, terms=alternatives)
        )

    def parse_binary(self, precedence_min: int, expecting: str = _EXPECT_EXPRESSION) -> Node:
        """Parse an operand, and the operators after it that have at least this precedence."""
        left = self.parse_unary(expecting)
        return self.parse_operators(left, precedence_min) if self.next.kind in _OPERATORS else left

    def parse_operators(self, left: Node, precedence_min: int) -> Node:
        """Parse left-associative operators whose precedence is at least `precedence_min`."""
        for _ in range(DEPTH_MAX):
            operator_precedence, function = _OPERATORS.get(self.next.kind, _NO_OPERATOR)
            if operator_precedence < precedence_min:
                return left
            offset = self.take().at
            right = self.parse_unary()
            # Operators that bind more tightly belong to the right operand, as in `a + b * c`.
            while _OPERATORS.get(self.next.kind, _NO_OPERATOR)[0] > operator_precedence:
                right = self.parse_operators(right, operator_precedence + 1)
            left = Call(at=offset, function=function, arguments=[left, right])
        raise self.report_too_deep()

    def report_too_deep(self) -> _Aborted:
        """Report that the expression is nested too deeply, and return the exception to raise."""
        self.issues.report(-1, f"expression recursion limit exceeded: {DEPTH_MAX}")
        return _Aborted()

    def parse_unary(self, expecting: str = _EXPECT_EXPRESSION) -> Node:
        sign = self.next
        if sign.kind not in ("!", "-"):
            return self.parse_member(self.parse_primary(expecting))
        if sign.kind == "-" and self.following[-1].kind in ("NUM_INT", "NUM_FLOAT"):
            # The sign is part of the literal: the smallest int64 has no positive counterpart.
            self.take()
            return self.parse_member(self.parse_number(self.take(), sign))
        count = 0
        while self.next.kind == sign.kind:
            self.take()
            count += 1
        operand = self.parse_member(self.parse_primary())
        if count % 2 == 0:  # `!!a` and `--a` are `a`
            return operand
        return Call(at=sign.at, function=f"{sign.kind}_", arguments=[operand])

    def parse_member(self, node: Node) -> Node:
        """Parse what follows an operand: field selections, member calls, indexes and `{...}`."""
        for _ in range(DEPTH_MAX):
            token = self.next
            if token.kind == ".":
                self.take()
                optional = self.accept("?")
                name = self.parse_member_name()
                if self.next.kind == "(" and name.kind == "IDENTIFIER" and not optional:
                    offset = self.take().at
                    node = self.expand_call(
                        offset, name.text, [node, *self.parse_arguments(")")], member=True
                    )
                else:
                    node = Select(
                        at=token.at,
                        operand=node,
                        field=name.text.strip("`"),
                        optional=optional,
                    )
            elif token.kind == "[":
                self.take()
                function = "_[?_]" if self.accept("?") else "_[_]"
                node = Call(
                    at=token.at, function=function, arguments=[node, self.parse_expression()]
                )
                self.expect("]")
            elif token.kind == "{" and (type_name := _qualified_name(node)):
                # `TypeName{field: value}` constructs an object.
                self.take()
                node = NewObject(at=token.at, name=type_name, fields=self.parse_fields())
            else:
                return node
        raise self.report_too_deep()

    def parse_member_name(self) -> Token:
        """Take the name that follows a dot; abort if there is none."""
        name = self.next
        if name.kind in ("IDENTIFIER", "ESC_IDENTIFIER"):
            return self.take()
        if name.kind in _KEYWORD_LITERALS:
            self.report_syntax_error("IDENTIFIER")
        else:
            problem = f"no viable alternative at input '.{name.text}'"
            self.issues.report(name.at, f"Syntax error: {problem}")
        raise _Aborted

    def parse_primary(self, expecting: str = _EXPECT_EXPRESSION) -> Node:
        if self.next.kind not in _EXPRESSION_STARTS or self.next.kind in ("-", "!"):
            self.skip_unexpected(expecting)
        token = self.take()
        match token.kind:
            case "(":
                node = self.parse_expression()
                self.expect(")")
                return node
            case "[":
                return List(at=token.at, items=self.parse_items())
            case "{":
                return Map(at=token.at, entries=self.parse_entries())
            case "true" | "false" | "null":
                literal_type, value = _KEYWORD_LITERALS[token.kind]
                return Literal(at=token.at, type=literal_type, value=value)
            case "IDENTIFIER" | ".":
                return self.parse_name(token)
            case "STRING" | "BYTES":
                return self.parse_string(token)
        return self.parse_number(token)

    def skip_unexpected(self, expecting: str) -> None:
        """Report an unexpected token; skip it if an expression follows, otherwise abort."""
        following = self.following[-1].kind if self.following else None
        if following in _EXPRESSION_STARTS and following not in ("-", "!"):
            self.report_syntax_error(expecting, "extraneous")
            self.take()
            return
        self.report_syntax_error(expecting)
        # If the stray token is the last one, the end of the input is reported as a second error.
        if self.next.kind != "<EOF>" and self.following[-1].kind == "<EOF>":
            self.take()
            self.report_syntax_error(expecting)
        raise _Aborted

    def parse_name(self, token: Token) -> Node:
        """Parse a variable or a function call, whose first token is taken: its name or a dot."""
        dot = ""
        if token.kind == ".":
            dot = "."
            token = self.expect("IDENTIFIER", "IDENTIFIER")
        is_call = self.next.kind == "("
        if token.text in RESERVED:
            self.issues.report(token.at, f"reserved identifier: {token.text}")
            token = token._replace(text="")  # go on parsing, with an empty name as a placeholder
        if not is_call:
            return Name(at=token.at, name=dot + token.text if token.text else "")
        offset = self.take().at
        return self.expand_call(offset, token.text, self.parse_arguments(")"), member=False)

    def expand_call(
        self, offset: int, function: str, arguments: list[Node], *, member: bool
    ) -> Node:
        """Return the node of a call, or its expansion if it is a macro such as `has` or `all`."""
        expanded = macros.expand(
            offset, function, arguments, self.issues, member=member, binds=self.binds
        )
        return expanded or Call(at=offset, function=function, arguments=arguments, member=member)

    def parse_string(self, token: Token) -> Node:
        """Return the literal for a string or bytes token, with its escape sequences decoded."""
        try:
            if token.kind == "STRING":
                return Literal(at=token.at, type=STRING, value=decode_string(token.text))
            return Literal(at=token.at, type=BYTES, value=decode_bytes(token.text))
        except ValueError as error:
            self.issues.report(token.at, str(error))
            return Literal(at=token.at, type=STRING, value="")

    def parse_number(self, token: Token, sign: Token | None = None) -> Node:
        """Return the literal for a number token. `sign` is the minus before it, if any."""
        text = token.text.rstrip("uU") if token.kind == "NUM_UINT" else token.text
        offset = (sign or token).at
        factor = -1 if sign else 1
        if token.kind == "NUM_FLOAT":
            real = float(text)
            if real == float("inf"):
                self.issues.report(offset, "invalid double literal")
            return Literal(at=offset, type=DOUBLE, value=factor * real)
        base = 16 if text.startswith("0x") else 10
        # Python's int() rejects thousands of digits, so a long literal just counts as too large.
        value = int(text, base) if len(text) < 100 else 1 << 64
        if token.kind == "NUM_UINT":
            if value >= 1 << 64:
                self.issues.report(offset, "invalid uint literal")
            return Literal(at=offset, type=UINT, value=Uint(value))
        value *= factor
        if not -(1 << 63) <= value < 1 << 63:
            self.issues.report(offset, "invalid int literal")
        return Literal(at=offset, type=INT, value=value)

    def parse_arguments(self, closing_bracket: str) -> list[Node]:
        nodes: list[Node] = []
        while self.next.kind != closing_bracket or nodes:  # after a comma, an argument must follow
            nodes.append(
                self.parse_expression(
                    _AFTER_BRACKET[closing_bracket] if not nodes else _EXPECT_EXPRESSION
                )
            )
            if not self.accept(","):
                break
        self.expect(closing_bracket)
        return nodes

    def parse_comma_separated(
        self, closing_bracket: str, parse_entry: Callable[[bool, str], Entry]
    ) -> list[Entry]:
        """Parse comma-separated entries; a trailing or lone comma is allowed.

        `parse_entry(optional, expecting)` parses one entry. `optional` says that a `?` preceded it.
        """
        entries: list[Entry] = []
        while self.next.kind != closing_bracket:
            if not entries and self.accept(","):
                break
            optional = self.accept("?")
            entries.append(
                parse_entry(
                    optional, _EXPECT_EXPRESSION if entries else _AFTER_BRACKET[closing_bracket]
                )
            )
            if not self.accept(","):
                break
        self.expect(closing_bracket)
        return entries

    def parse_items(self) -> list[Entry]:
        """Parse the rest of a list, `a, b]`."""

        def parse_item(optional: bool, expecting: str) -> Entry:
            return Entry(
                self.next.at, key=None, value=self.parse_expression(expecting), optional=optional
            )

        return self.parse_comma_separated("]", parse_item)

    def parse_entries(self) -> list[Entry]:
        """Parse the rest of a map, `key: value}`."""

        def parse_entry(optional: bool, expecting: str) -> Entry:
            key = self.parse_expression(expecting)
            offset = self.expect(":").at
            return Entry(offset, key, self.parse_expression(), optional=optional)

        return self.parse_comma_separated("}", parse_entry)

    def parse_fields(self) -> list[Entry]:
        """Parse the rest of an object, `field: value}`."""

        def parse_field(optional: bool, _: str) -> Entry:
            if self.next.kind not in ("IDENTIFIER", "ESC_IDENTIFIER"):
                self.report_syntax_error(
                    _EXPECT_FIELD, "extraneous" if len(self.following) > 1 else "mismatched"
                )
                raise _Aborted
            name = self.take().text.strip("`")
            offset = self.expect(":").at
            return Entry(offset, name, self.parse_expression(), optional=optional)

        return self.parse_comma_separated("}", parse_field)


def _qualified_name(node: Node) -> str:
    """Return the qualified name `a.b.c` if the node is a plain select chain, else ""."""
    names: list[str] = []
    while isinstance(node, Select) and not node.optional and not node.is_has:
        names.append(node.field)
        node = node.operand
    return ".".join([node.name, *names[::-1]]) if isinstance(node, Name) else ""
