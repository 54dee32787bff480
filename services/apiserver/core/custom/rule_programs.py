"""Compiles the `x-kubernetes-validations` rules at one node of a CRD schema.

Source: Kubernetes
staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/compilation.go.
"""

from collections.abc import Iterator
from typing import Final

from pybernetes.cel.environment import Environment, Program
from pybernetes.cel.errors import CompileError, PatternError
from pybernetes.cel.libraries import KUBERNETES
from pybernetes.cel.types import BOOL, STRING, CelType, optional_of
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from . import field_paths
from .rule_lookup import RULES
from .rule_types import Declared

_SELF: Final = "self"
_OLD: Final = "oldSelf"


@dataclass(frozen=True, slots=True)
class Compiled:
    """A CEL expression with its program or compile error. An absent expression has neither."""

    source: str = ""
    program: Program | None = None
    error: str = ""

    def cost(self, root: CelType) -> int:
        """Return the estimated maximum cost of one evaluation on a value of this type."""
        return 0 if self.program is None else self.program.estimate(root)


@dataclass(frozen=True, slots=True)
class Rule:
    """A compiled validation rule."""

    test: Compiled
    """The expression that must be true."""
    message: Compiled
    """The messageExpression; without a program if the rule has none."""
    name: str
    """The rule's message, or else its expression."""
    detail: str
    """The error detail to use when `message` yields none."""
    path: str
    """The resolved fieldPath, relative to the value; empty for the value itself."""
    reason: str | None
    uses_old: bool
    """Whether the rule reads `oldSelf`, which makes it a transition rule."""
    may_lack_old: bool
    """Whether `oldSelf` is optional (optionalOldSelf)."""


def compile_rules(schema: Json, declared: Declared) -> Iterator[Rule]:
    """Yield the compiled rules of one schema node; an invalid rule carries its compile error.

    `declared.type` is the CEL type of the node's values, and so the type of `self`.
    """
    for rule in schema.get(RULES) or ():
        may_lack_old = bool(rule.get("optionalOldSelf"))
        old = optional_of(declared.type) if may_lack_old else declared.type
        environment = Environment({_SELF: declared.type, _OLD: old}, KUBERNETES)
        text = rule.get("rule") or ""
        static_message = (rule.get("message") or "").strip()
        message_expression = rule.get("messageExpression") or ""
        test = _compile_rule(environment, text)
        has_message = message_expression and test.program is not None
        yield Rule(
            test=test,
            message=_compile_message(environment, message_expression)
            if has_message
            else Compiled(),
            name=static_message or text.strip(),
            detail=static_message or f"failed rule: {text.strip()}",
            path=field_paths.resolve(rule.get("fieldPath") or "", schema) or "",
            reason=rule.get("reason"),
            uses_old=test.program is not None and _OLD in test.program.names,
            may_lack_old=may_lack_old,
        )


def _compile_rule(environment: Environment, text: str) -> Compiled:
    if not text.strip():
        return Compiled()
    try:
        program = environment.compile(text)
    except PatternError as error:
        return Compiled(text, error=f"program instantiation failed: {error}")
    except CompileError as error:
        return Compiled(text, error=f"compilation failed: {error}")
    if program.type != BOOL:
        return Compiled(text, error="cel expression must evaluate to a bool")
    return Compiled(text, program)


def _compile_message(environment: Environment, text: str) -> Compiled:
    try:
        program = environment.compile(text)
    except PatternError as error:
        return Compiled(text, error=f"messageExpression instantiation failed: {error}")
    except CompileError as error:
        return Compiled(text, error=f"messageExpression compilation failed: {error}")
    if program.type != STRING:
        return Compiled(text, error="messageExpression must evaluate to a string")
    return Compiled(text, program)
