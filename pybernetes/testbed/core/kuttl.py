"""The objects of kuttl.dev/v1beta1, and what their commands and assertions mean."""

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
CEL_COST_MAX = 10_000_000
SHOWN_CHARACTERS = 200


class Check(Struct, frozen=True, rename="camel"):
    """A command of a TestAssert."""

    command: str = ""
    script: str = ""
    namespaced: bool = False
    skip_log_output: bool = False

    def __post_init__(self) -> None:
        if bool(_words(self.command)) == bool(self.script):
            raise ValueError("exactly one of command and script must be set")
        if self.script and self.namespaced:
            raise ValueError("a script cannot be namespaced; use $NAMESPACE")

    def arguments(self, env: Mapping[str, str]) -> list[str]:
        """Return what to execute. Raises ValueError."""
        if self.script:
            return ["sh", "-c", self.script]
        if not (words := _words(expand(self.command, env))):
            raise ValueError("its variables are not set")
        flags = words[: words.index("--")] if "--" in words else words
        if self.namespaced and not any(re.match("-n|--namespace(=|$)", each) for each in flags):
            words += ["--namespace", env["NAMESPACE"]]
        return words


class Command(Check, frozen=True):
    """A command of a TestStep."""

    ignore_failure: bool = False
    background: bool = False
    timeout: int = 0


class Reference(Struct, frozen=True, rename="camel"):
    """An object; without a name, all that have the labels."""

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
    error: tuple[str, ...] = ()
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
        if not all(each.name and each.ref for each in self.resource_refs):
            raise ValueError("resourceRefs: each needs a name and a ref")

    def programs(self) -> dict[Expression, Program]:
        """Compile the expressions. Raises ValueError."""
        environment = Environment({each.ref: DYN for each in self.resource_refs})
        try:
            expressions = self.assert_all + self.assert_any
            return {each: environment.compile(each.cel_expr) for each in expressions}
        except CompileError as error:
            raise ValueError(f"celExpr: {error}") from None

    def untrue(self, programs: Mapping[Expression, Program], objects: Mapping[str, Json]) -> str:
        """Return which expressions fail for the objects of `resourceRefs`, or ""."""

        def failure(expression: Expression) -> str:
            text = " ".join(expression.cel_expr.split())
            try:
                value, _ = programs[expression].evaluate(objects, CEL_COST_MAX)
            except (EvaluationError, CostExceeded) as error:
                return f"{text}: {error}"
            return "" if value is True else f"{text} is not true"

        if (failures := [*map(failure, self.assert_any)]) and all(failures):
            return f"assertAny: {'; '.join(failures)}"
        return next((f"assertAll: {each}" for each in map(failure, self.assert_all) if each), "")


class TestSuite(Struct, frozen=True, rename="camel"):
    """The settings of kuttl-test.yaml that concern a single test case."""

    test_dirs: tuple[str, ...] = ()
    crd_dir: str = ""
    manifest_dirs: tuple[str, ...] = ()
    commands: tuple[Any, ...] = ()
    timeout: int = 0
    namespace: str = ""
    ignore_files: tuple[str, ...] = ("README*",)


def unused_fields(tree: Any, used: Any, path: str = "") -> Iterator[str]:
    """Yield the paths of the fields that only the first tree has."""
    if isinstance(tree, list):
        for index, item in enumerate(tree):
            yield from unused_fields(item, used[index], f"{path}[{index}]")
    elif isinstance(tree, dict):
        for key, value in tree.items():
            field = f"{path}.{key}" if path else key
            yield from unused_fields(value, used[key], field) if key in used else [field]


def expand(text: str, env: Mapping[str, str]) -> str:
    """Replace `$NAME` and `${NAME}` like Go's os.Expand, and `$$` by `$`."""
    values = {**env, "$": "$"}
    variable = r"(?a)\$(?:\{([^}]*)\}|([-*#$@!?0-9]|\w+))"
    return re.sub(variable, lambda match: values.get(match[1] or match[2], ""), text)


def _words(command: str) -> list[str]:
    """Split like Go's shlex: a comment starts a word, and a backslash escapes anything."""

    def normalized(match: re.Match[str]) -> str:
        if match[0][0] == '"':
            return shlex.quote(re.sub(r"(?s)\\(.)", r"\1", match[0][1:-1]))
        return "" if match[0][0] == "#" else match[0]

    special = r"""(?s)\\.|'[^']*'|"(?:\\.|[^"\\])*"|(?<!\S)#[^\n]*"""
    return shlex.split(re.sub(special, normalized, command))


def mismatch(expected: Any, actual: Any, path: str = "") -> str:
    """Return the first way in which `expected` is not a subset of `actual`, or ""."""
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key, value in expected.items():
            field = f"{path}.{key}" if path else key
            if key not in actual:
                return f"{field} is not set, expected {_shown(value)}"
            if found := mismatch(value, actual[key], field):
                return found
    elif isinstance(expected, list) and isinstance(actual, list):
        if len(expected) != len(actual):
            return f"{path} has length {len(actual)}, expected {len(expected)}"
        for index, item in enumerate(expected):
            if found := mismatch(item, actual[index], f"{path}[{index}]"):
                return found
    elif expected != actual or isinstance(expected, bool) != isinstance(actual, bool):
        return f"{path} is {_shown(actual)}, expected {_shown(expected)}"
    return ""


def _shown(value: object) -> str:
    text = json.dumps(value, ensure_ascii=False)
    return text if len(text) <= SHOWN_CHARACTERS else f"{text[:SHOWN_CHARACTERS]}..."


def violation(reference: Reference, tree: Json, found: Sequence[Json], *, is_error: bool) -> str:
    """Return how the objects of a reference violate an object of an assert or errors file."""
    labels = ",".join(map("=".join, reference.labels.items()))
    subject = f"{reference.kind} {reference.name or (labels and f'with labels {labels}')}".strip()
    mismatches = [mismatch(tree, each) for each in found]
    if is_error:
        return "" if all(mismatches) else f"{subject} matches, but must not"
    if not found:
        return f"{subject} is missing"
    return f"{subject}: {min(mismatches)}" if all(mismatches) else ""
