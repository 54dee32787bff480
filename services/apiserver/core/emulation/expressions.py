"""Rejects CEL expressions that call functions which the emulated release does not have yet.

The release table lists them under `functions`. An entry is a function, a namespace such as
`format.`, or a two-variable macro such as `all/2`.
"""

from collections.abc import Collection
from dataclasses import fields
from typing import Any, Final

from pybernetes.cel.issues import Issues
from pybernetes.cel.parser import parse
from pybernetes.cel.tree import Call, Entry, Loop, Name, Node
from pybernetes.machinery.resource import Json

from ..rules import checks
from ..rules.checks import Causes

EXPRESSIONS: Final = {
    "admissionregistration.v1.AuditAnnotation": ("valueExpression",),
    "admissionregistration.v1.MatchCondition": ("expression",),
    "admissionregistration.v1.Validation": ("expression", "messageExpression"),
    "admissionregistration.v1.Variable": ("expression",),
    "apiextensions.v1.ValidationRule": ("rule", "messageExpression"),
    "resource.v1.CELDeviceSelector": ("expression",),
}
"""The fields that hold an expression, by type."""


def check(missing: Collection[str], keys: tuple[str, ...], part: Json, path: str) -> Causes:
    """Reject the expressions in the fields `keys` of `part` if they call a `missing` function."""
    for key in filter(part.get, keys):
        issues = Issues(part[key])
        # Syntax errors are left to the regular validation, so the parser's issues are discarded.
        root = parse(part[key], Issues(part[key]), binds=True)
        pending: list[Any] = [root]
        for node in pending:  # the list grows as the walk finds children
            if isinstance(node, Node):
                pending += (getattr(node, field.name) for field in fields(node))
                if name := _missing_name(node, missing):
                    issues.report(node.at, f"undeclared reference to '{name}' (in container '')")
            elif isinstance(node, Entry):
                pending += (node.key, node.value)
            elif isinstance(node, list):
                pending += node
        if issues.found:
            yield checks.invalid(f"{path}.{key}", part[key], f"compilation failed: {issues}")


def _missing_name(node: Node, missing: Collection[str]) -> str:
    """Return the missing macro, namespace or function that a syntax node uses, or ""."""
    if isinstance(node, Loop) and f"{node.macro}/{len(node.names)}" in missing:
        return node.macro
    if not isinstance(node, Call):
        return ""
    receiver = node.arguments[0] if node.member else None
    if isinstance(receiver, Name) and f"{receiver.name}." in missing:
        return receiver.name
    # The parser has already expanded the macro `sortBy` into this internal function.
    name = "sortBy" if node.function == "@sortByAssociatedKeys" else node.function
    return name if name in missing else ""
