"""The objects of kuttl.dev/v1beta1, and what their commands and assertions mean.

`testbed/kuttl/` reads the files and performs the steps.
"""

import json
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct

from pybernetes.cel.environment import Environment, Program
from pybernetes.cel.errors import CompileError, CostExceeded, EvaluationError
from pybernetes.cel.types import DYN
from pybernetes.machinery.resource import Json

TIMEOUT_S = 30
"""The timeout of commands and assertions if the TestSuite sets none."""
CEL_COST_MAX = 10_000_000
SHOWN_CHARACTERS = 200


class Check(Struct, frozen=True, rename="camel"):
    """A command of a TestAssert. A step's `Command` extends it with further options."""

    command: str = ""
    script: str = ""
    namespaced: bool = False
    """Whether to add `--namespace` with the test's namespace, unless the command has that flag."""
    skip_log_output: bool = False

    def __post_init__(self) -> None:
        if bool(_split_command(self.command)) == bool(self.script):
            raise ValueError("exactly one of command and script must be set")
        if self.script and self.namespaced:
            raise ValueError("a script cannot be namespaced; use $NAMESPACE")

    def arguments(self, env: Mapping[str, str]) -> list[str]:
        """Return the command line to execute, with its variables expanded. Raises ValueError."""
        if self.script:
            return ["sh", "-c", self.script]
        if not (words := _split_command(expand(self.command, env))):
            raise ValueError("its variables are not set")
        flags = words[: words.index("--")] if "--" in words else words
        has_namespace = any(re.match("-n|--namespace(=|$)", flag) for flag in flags)
        if self.namespaced and not has_namespace:
            words += ["--namespace", env["NAMESPACE"]]
        return words


class Command(Check, frozen=True):
    """A command of a TestStep."""

    ignore_failure: bool = False
    background: bool = False
    timeout: int = 0
    """In seconds. 0 means the suite's timeout, and a negative value means no limit."""


class Reference(Struct, frozen=True, rename="camel"):
    """Selects one object by its name or, if `name` is empty, all objects that have the labels."""

    api_version: str
    kind: str
    name: str = ""
    namespace: str = ""
    labels: dict[str, str] = {}
    ref: str = ""
    """The object's variable in CEL expressions."""


class Expression(Struct, frozen=True, rename="camel"):
    """An item of `assertAll` or `assertAny`."""

    cel_expr: str


class TestStep(Struct, frozen=True, rename="camel"):
    """What a step does besides applying its files."""

    delete: tuple[Reference, ...] = ()
    commands: tuple[Command, ...] = ()
    apply: tuple[str, ...] = ()
    assert_: tuple[str, ...] = ()
    """Further files with objects that must exist."""
    error: tuple[str, ...] = ()
    """Further files with objects that must not exist."""
    kubeconfig: str = ""
    context: str = ""


class TestAssert(Struct, frozen=True, rename="camel"):
    """What a step checks besides the objects in its files."""

    timeout: int = 0
    commands: tuple[Check, ...] = ()
    resource_refs: tuple[Reference, ...] = ()
    assert_all: tuple[Expression, ...] = ()
    assert_any: tuple[Expression, ...] = ()

    def __post_init__(self) -> None:
        if self.timeout < 0:
            raise ValueError("timeout: must not be negative")
        if not all(ref.name and ref.ref for ref in self.resource_refs):
            raise ValueError("resourceRefs: each needs a name and a ref")

    def programs(self) -> dict[Expression, Program]:
        """Compile the expressions. Raises ValueError."""
        environment = Environment({reference.ref: DYN for reference in self.resource_refs})
        try:
            expressions = self.assert_all + self.assert_any
            return {
                expression: environment.compile(expression.cel_expr) for expression in expressions
            }
        except CompileError as error:
            raise ValueError(f"celExpr: {error}") from None

    def describe_failures(
        self, programs: Mapping[Expression, Program], objects: Mapping[str, Json]
    ) -> str:
        """Return which expressions fail for the objects of `resourceRefs`, or ""."""

        def failure(expression: Expression) -> str:
            text = " ".join(expression.cel_expr.split())
            try:
                value, _ = programs[expression].evaluate(objects, CEL_COST_MAX)
            except (EvaluationError, CostExceeded) as error:
                return f"{text}: {error}"
            return "" if value is True else f"{text} is not true"

        failures = [failure(expression) for expression in self.assert_any]
        if failures and all(failures):
            return f"assertAny: {'; '.join(failures)}"
        for expression in self.assert_all:
            if message := failure(expression):
                return f"assertAll: {message}"
        return ""


class TestSuite(Struct, frozen=True, rename="camel"):
    """The settings of kuttl-test.yaml that concern a single test case."""

    test_dirs: tuple[str, ...] = ()
    crd_dir: str = ""
    manifest_dirs: tuple[str, ...] = ()
    commands: tuple[Any, ...] = ()
    timeout: int = 0
    namespace: str = ""
    ignore_files: tuple[str, ...] = ("README*",)


def unused_fields(tree: Any, parsed: Any, path: str = "") -> Iterator[str]:
    """Yield the paths of the fields that only `tree` has, such as `commands[0].output`.

    `tree` is an object as the user wrote it. `parsed` is the same object after a round trip through
    one of the classes above, which drop unknown fields.
    """
    if isinstance(tree, list):
        for index, item in enumerate(tree):
            yield from unused_fields(item, parsed[index], f"{path}[{index}]")
    elif isinstance(tree, dict):
        for key, value in tree.items():
            field = f"{path}.{key}" if path else key
            if key in parsed:
                yield from unused_fields(value, parsed[key], field)
            else:
                yield field


def expand(text: str, env: Mapping[str, str]) -> str:
    """Replace `$NAME` and `${NAME}` like Go's os.Expand, and `$$` by `$`."""
    values = {**env, "$": "$"}
    # Without braces, a name is a word or one of the shell's special characters.
    variable = r"(?a)\$(?:\{(?P<braced>[^}]*)\}|(?P<bare>[-*#$@!?0-9]|\w+))"
    return re.sub(variable, lambda match: values.get(match["braced"] or match["bare"], ""), text)


def _split_command(command: str) -> list[str]:
    """Split a command like Go's shlex, which kuttl uses.

    Unlike in Python's, `#` begins a comment only at the start of a word, and a backslash escapes
    any character within double quotes.
    """

    def to_python_syntax(match: re.Match[str]) -> str:
        token = match.group()
        if token.startswith('"'):
            unescaped = re.sub(r"(?s)\\(.)", r"\1", token[1:-1])
            return shlex.quote(unescaped)
        return "" if token.startswith("#") else token

    special = (
        r"(?s)\\."  # an escaped character
        r"|'[^']*'"  # a text in single quotes
        r'|"(?:\\.|[^"\\])*"'  # a text in double quotes
        r"|(?<!\S)#[^\n]*"  # a comment
    )
    return shlex.split(re.sub(special, to_python_syntax, command))


def mismatch(expected: Any, actual: Any, path: str = "") -> str:
    """Return the first way in which `expected` is not a subset of `actual`, or ""."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key, value in expected.items():
            field = f"{path}.{key}" if path else key
            if key not in actual:
                return f"{field} is not set, expected {_format_value(value)}"
            if problem := mismatch(value, actual[key], field):
                return problem
    elif isinstance(expected, list) and isinstance(actual, list):
        if len(expected) != len(actual):
            return f"{path} has length {len(actual)}, expected {len(expected)}"
        for index, item in enumerate(expected):
            if problem := mismatch(item, actual[index], f"{path}[{index}]"):
                return problem
    # Python considers True equal to 1, but in JSON they differ.
    elif expected != actual or isinstance(expected, bool) != isinstance(actual, bool):
        return f"{path} is {_format_value(actual)}, expected {_format_value(expected)}"
    return ""


def _format_value(value: object) -> str:
    text = json.dumps(value, ensure_ascii=False)
    return text if len(text) <= SHOWN_CHARACTERS else f"{text[:SHOWN_CHARACTERS]}..."


def violation(
    reference: Reference, pattern: Json, objects: Sequence[Json], *, is_error: bool
) -> str:
    """Return how the objects that `reference` selects violate an assertion; "" if they do not.

    Normally, at least one object must match `pattern`. If none does, the alphabetically first
    mismatch is reported. With `is_error`, the pattern comes from one of kuttl's errors files, and
    no object may match it.
    """
    labels = ",".join(map("=".join, reference.labels.items()))
    selection = f"with labels {labels}" if labels else ""
    subject = f"{reference.kind} {reference.name or selection}".strip()
    mismatches = [mismatch(pattern, obj) for obj in objects]
    has_match = "" in mismatches
    if is_error:
        return f"{subject} matches, but must not" if has_match else ""
    if not objects:
        return f"{subject} is missing"
    return "" if has_match else f"{subject}: {min(mismatches)}"
