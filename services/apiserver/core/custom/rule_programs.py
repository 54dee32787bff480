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
from .rule_types import Declaration

_SELF: Final = "self"
_OLD_SELF: Final = "oldSelf"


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

    expression: Compiled
    """The expression that must be true."""
    message_expression: Compiled
    """The messageExpression; without a program if the rule has none."""
    name: str
    """The rule's message, or else its expression."""
    default_message: str
    """The error message to use when the messageExpression yields none."""
    path: str
    """The resolved fieldPath, relative to the value; empty for the value itself."""
    reason: str | None
    uses_old_self: bool
    """Whether the rule reads `oldSelf`, which makes it a transition rule."""
    is_old_self_optional: bool
    """Whether `oldSelf` is optional (optionalOldSelf)."""


def compile_rules(schema: Json, declaration: Declaration) -> Iterator[Rule]:
    """Yield the compiled rules of one schema node; an invalid rule carries its compile error.

    The node's `declaration` gives the type of `self`.
    """
    for rule in schema.get(RULES) or ():
        is_old_self_optional = bool(rule.get("optionalOldSelf"))
        old_self_type = optional_of(declaration.type) if is_old_self_optional else declaration.type
        environment = Environment({_SELF: declaration.type, _OLD_SELF: old_self_type}, KUBERNETES)
        source = rule.get("rule") or ""
        static_message = (rule.get("message") or "").strip()
        message_source = rule.get("messageExpression") or ""
        expression = _compile_rule(environment, source)
        message_expression = Compiled()
        if message_source and expression.program is not None:
            message_expression = _compile_message(environment, message_source)
        yield Rule(
            expression=expression,
            message_expression=message_expression,
            name=static_message or source.strip(),
            default_message=static_message or f"failed rule: {source.strip()}",
            path=field_paths.resolve(rule.get("fieldPath") or "", schema) or "",
            reason=rule.get("reason"),
            uses_old_self=expression.program is not None and _OLD_SELF in expression.program.names,
            is_old_self_optional=is_old_self_optional,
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
