"""The CEL parser: text to AST. Source: the grammar of cel-go, parser/gen/CEL.g4."""

from collections.abc import Callable
from typing import Any, Final

from . import macros
from .issues import Issues
from .lexer import Token, bytes_of, string, tokens
from .tree import Call, Choice, Entry, List, Literal, Logic, Make, Map, Name, Node, Select
from .types import BOOL, BYTES, DOUBLE, INT, NULL, STRING, UINT, CelType
from .values import Uint

LENGTH_MAX: Final = 100_000
"""Maximum characters in an expression, as in cel-go."""
DEPTH_MAX: Final = 250
"""Maximum nesting depth, as in cel-go."""

_RESERVED: Final = frozenset(
    [
        "as",
        "break",
        "const",
        "continue",
        "else",
        "false",
        "for",
        "function",
        "if",
        "import",
        "in",
        "let",
        "loop",
        "package",
        "namespace",
        "null",
        "return",
        "true",
        "var",
        "void",
        "while",
    ]
)
_LEVELS: Final = (("<", "<=", ">=", ">", "==", "!=", "in"), ("+", "-"), ("*", "/", "%"))
_OPERATORS: Final = {
    sign: (level, "@in" if sign == "in" else f"_{sign}_")
    for level, signs in enumerate(_LEVELS)
    for sign in signs
}
"""The precedence of each operator, and the function that it calls."""
_NONE: Final = (-1, "")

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
_NAMED: Final = ", NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}"
_EXPRESSION: Final = "{'[', '{', '(', '.', '-', '!', 'true', 'false', 'null'" + _NAMED
_FIELD: Final = "{'}', ',', '?', IDENTIFIER, ESC_IDENTIFIER}"
_FIRST: Final = {
    ")": "{'[', '{', '(', ')', '.', '-', '!', 'true', 'false', 'null'" + _NAMED,
    "]": "{'[', ']', '{', '(', '.', ',', '-', '!', '?', 'true', 'false', 'null'" + _NAMED,
    "}": "{'[', '{', '}', '(', '.', ',', '-', '!', '?', 'true', 'false', 'null'" + _NAMED,
}
"""The tokens that may follow an opening bracket, as listed in error messages."""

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
        parser.too_deep()
        return None


class _Parser:
    def __init__(self, text: str, issues: Issues, *, binds: bool) -> None:
        self.issues = issues
        self.binds = binds
        self.tokens = tokens(text, issues.report)[::-1]
        self.next = self.tokens.pop()

    def parse_all(self) -> Node:
        tree = self.expression()
        if self.next.kind != "<EOF>":
            alone = self.tokens[-1].kind == "<EOF>"
            self.syntax_error("<EOF>", "extraneous" if alone else "mismatched")
        return tree

    def syntax_error(self, expecting: str, error_kind: str = "mismatched") -> None:
        token = self.next
        self.issues.report(
            token.at, f"Syntax error: {error_kind} input '{token.text}' expecting {expecting}"
        )

    def take(self) -> Token:
        token = self.next
        if self.tokens:
            self.next = self.tokens.pop()
        return token

    def expect(self, kind: str, expecting: str = "") -> Token:
        if self.next.kind != kind:
            if self.tokens and self.tokens[-1].kind == kind:
                self.syntax_error(expecting or f"'{kind}'", "extraneous")
                self.take()
            else:
                self.syntax_error(expecting or f"'{kind}'")
                raise _Aborted
        return self.take()

    def expression(self, first: str = _EXPRESSION) -> Node:
        test = self.either(first)
        if self.next.kind != "?":
            return test
        at = self.take().at
        yes = self.either()
        self.expect(":")
        return Choice(at=at, test=test, yes=yes, no=self.expression())

    def either(self, first: str = _EXPRESSION) -> Node:
        """Parse `a && b || c && d`; one method handles both levels to save stack frames."""
        options: list[Node] = []
        at = either_at = -1
        while True:
            terms = [self.binary(0, first)]
            while self.next.kind == "&&":
                at = self.take().at
                terms.append(self.binary(0))
            options.append(terms[0] if len(terms) == 1 else Logic(at=at, either=False, terms=terms))
            if self.next.kind != "||":
                break
            either_at = self.take().at
        return options[0] if len(options) == 1 else Logic(at=either_at, either=True, terms=options)

    def binary(self, level: int, first: str = _EXPRESSION) -> Node:
        left = self.unary(first)
        return self.operators(left, level) if self.next.kind in _OPERATORS else left

    def operators(self, left: Node, level: int) -> Node:
        """Parse left-associative operators whose precedence is at least `level`."""
        for _ in range(DEPTH_MAX):
            operator_precedence, function = _OPERATORS.get(self.next.kind, _NONE)
            if operator_precedence < level:
                return left
            at = self.take().at
            right = self.unary()
            while _OPERATORS.get(self.next.kind, _NONE)[0] > operator_precedence:
                right = self.operators(right, operator_precedence + 1)
            left = Call(at=at, function=function, arguments=[left, right])
        raise self.too_deep()

    def too_deep(self) -> _Aborted:
        self.issues.report(-1, f"expression recursion limit exceeded: {DEPTH_MAX}")
        return _Aborted()

    def unary(self, first: str = _EXPRESSION) -> Node:
        sign = self.next
        if sign.kind not in ("!", "-"):
            return self.member(self.primary(first))
        if sign.kind == "-" and self.tokens[-1].kind in ("NUM_INT", "NUM_FLOAT"):
            self.take()
            return self.member(self.number(self.take(), sign))
        count = 0
        while self.next.kind == sign.kind:
            self.take()
            count += 1
        operand = self.member(self.primary())
        if count % 2 == 0:
            return operand
        return Call(at=sign.at, function=f"{sign.kind}_", arguments=[operand])

    def member(self, node: Node) -> Node:
        for _ in range(DEPTH_MAX):
            token = self.next
            if token.kind == ".":
                self.take()
                optional = self.next.kind == "?" and bool(self.take())
                name = self.next
                if name.kind not in ("IDENTIFIER", "ESC_IDENTIFIER"):
                    if name.kind in _KEYWORD_LITERALS:
                        self.syntax_error("IDENTIFIER")
                    else:
                        problem = f"no viable alternative at input '.{name.text}'"
                        self.issues.report(name.at, f"Syntax error: {problem}")
                    raise _Aborted
                self.take()
                if self.next.kind == "(" and name.kind == "IDENTIFIER" and not optional:
                    at = self.take().at
                    node = self.call(at, name.text, [node, *self.arguments(")")], member=True)
                else:
                    node = Select(
                        at=token.at, operand=node, field=name.text.strip("`"), optional=optional
                    )
            elif token.kind == "[":
                self.take()
                function = "_[?_]" if self.next.kind == "?" and self.take() else "_[_]"
                node = Call(at=token.at, function=function, arguments=[node, self.expression()])
                self.expect("]")
            elif token.kind == "{" and (name_of := _qualified(node)):
                self.take()
                node = Make(at=token.at, name=name_of, fields=self.fields())
            else:
                return node
        raise self.too_deep()

    def primary(self, first: str = _EXPRESSION) -> Node:
        if self.next.kind not in _EXPRESSION_STARTS or self.next.kind in ("-", "!"):
            self.unexpected(first)
        token = self.take()
        match token.kind:
            case "(":
                node = self.expression()
                self.expect(")")
                return node
            case "[":
                return List(at=token.at, items=self.items())
            case "{":
                return Map(at=token.at, entries=self.entries())
            case "true" | "false" | "null":
                kind, value = _KEYWORD_LITERALS[token.kind]
                return Literal(at=token.at, type=kind, value=value)
            case "IDENTIFIER" | ".":
                return self.name(token)
            case "STRING" | "BYTES":
                return self.text(token)
        return self.number(token)

    def unexpected(self, expecting: str) -> None:
        """Report an unexpected token; skip it if an expression follows, otherwise abort."""
        if (
            self.tokens
            and self.tokens[-1].kind in _EXPRESSION_STARTS
            and self.tokens[-1].kind not in "-!"
        ):
            self.syntax_error(expecting, "extraneous")
            self.take()
            return
        self.syntax_error(expecting)
        if self.next.kind != "<EOF>" and self.tokens[-1].kind == "<EOF>":
            self.take()
            self.syntax_error(expecting)
        raise _Aborted

    def name(self, token: Token) -> Node:
        dot = ""
        if token.kind == ".":
            dot = "."
            token = self.expect("IDENTIFIER", "IDENTIFIER")
        is_call = self.next.kind == "("
        if token.text in _RESERVED:
            self.issues.report(token.at, f"reserved identifier: {token.text}")
            token = token._replace(text="")
        if not is_call:
            return Name(at=token.at, name=dot + token.text if token.text else "")
        at = self.take().at
        return self.call(at, token.text, self.arguments(")"), member=False)

    def call(self, at: int, function: str, arguments: list[Node], *, member: bool) -> Node:
        expanded = macros.expand(
            at, function, arguments, self.issues, member=member, binds=self.binds
        )
        return expanded or Call(at=at, function=function, arguments=arguments, member=member)

    def text(self, token: Token) -> Node:
        try:
            if token.kind == "STRING":
                return Literal(at=token.at, type=STRING, value=string(token.text))
            return Literal(at=token.at, type=BYTES, value=bytes_of(token.text))
        except ValueError as error:
            self.issues.report(token.at, str(error))
            return Literal(at=token.at, type=STRING, value="")

    def number(self, token: Token, sign: Token | None = None) -> Node:
        text = token.text.rstrip("uU") if token.kind == "NUM_UINT" else token.text
        at, factor = (sign.at, -1) if sign else (token.at, 1)
        if token.kind == "NUM_FLOAT":
            real = float(text)
            if real == float("inf"):
                self.issues.report(at, "invalid double literal")
            return Literal(at=at, type=DOUBLE, value=factor * real)
        # Python's int() rejects thousands of digits
        value = int(text, 16 if text[:2] == "0x" else 10) if len(text) < 100 else 1 << 64
        if token.kind == "NUM_UINT":
            if value >= 1 << 64:
                self.issues.report(at, "invalid uint literal")
            return Literal(at=at, type=UINT, value=Uint(value))
        value *= factor
        if not -(1 << 63) <= value < 1 << 63:
            self.issues.report(at, "invalid int literal")
        return Literal(at=at, type=INT, value=value)

    def arguments(self, close: str) -> list[Node]:
        nodes: list[Node] = []
        while self.next.kind != close or nodes:
            nodes.append(self.expression(_FIRST[close] if not nodes else _EXPRESSION))
            if self.next.kind != ",":
                break
            self.take()
        self.expect(close)
        return nodes

    def listed(self, close: str, one: Callable[[bool, str], Entry]) -> list[Entry]:
        """Parse comma-separated, possibly optional items; a trailing or lone comma is allowed."""
        entries: list[Entry] = []
        while self.next.kind != close:
            if self.next.kind == "," and not entries:
                self.take()
                break
            optional = self.next.kind == "?" and bool(self.take())
            entries.append(one(optional, _EXPRESSION if entries else _FIRST[close]))
            if self.next.kind != ",":
                break
            self.take()
        self.expect(close)
        return entries

    def items(self) -> list[Entry]:
        def one(optional: bool, first: str) -> Entry:
            return Entry(self.next.at, None, self.expression(first), optional=optional)

        return self.listed("]", one)

    def entries(self) -> list[Entry]:
        def one(optional: bool, first: str) -> Entry:
            key = self.expression(first)
            at = self.expect(":").at
            return Entry(at, key, self.expression(), optional=optional)

        return self.listed("}", one)

    def fields(self) -> list[Entry]:
        def one(optional: bool, _: str) -> Entry:
            if self.next.kind not in ("IDENTIFIER", "ESC_IDENTIFIER"):
                self.syntax_error(_FIELD, "extraneous" if len(self.tokens) > 1 else "mismatched")
                raise _Aborted
            name = self.take().text.strip("`")
            at = self.expect(":").at
            return Entry(at, name, self.expression(), optional=optional)

        return self.listed("}", one)


def _qualified(node: Node) -> str:
    """Return the qualified name `a.b.c` if the node is a plain select chain, else ""."""
    names: list[str] = []
    while isinstance(node, Select) and not node.optional and not node.test:
        names.append(node.field)
        node = node.operand
    return ".".join([node.name, *names[::-1]]) if isinstance(node, Name) else ""
