"""Type-checks a policy's expressions against the types of the resources that it matches.

The result is only reported in the policy's status and does not affect admission.
Source: Kubernetes .../pkg/admission/plugin/policy/validating/typechecking.go.
"""

from collections.abc import Callable, Mapping, Sequence
from itertools import product
from typing import Final

from pybernetes.cel.types import CelType
from pybernetes.machinery.resource import Json, Resource

from ... import trees
from ...rules.expressions import Compiler

KINDS_MAX: Final = 10
"""Maximum number of kinds to type-check per policy."""


def named_kinds(
    policy: Json, find: Callable[[str, str, str], Resource | None]
) -> Sequence[Resource]:
    """Return the resources that a policy's rules name explicitly, skipping wildcards.

    `find` looks up a resource by group, version and plural.
    """
    kinds: set[Resource] = set()
    for rule in trees.list_at(policy, "spec.matchConstraints.resourceRules"):
        groups = trees.list_at(rule, "apiGroups")
        versions = trees.list_at(rule, "apiVersions")
        if any("*" in text for text in (*groups, *versions)):
            continue
        # `isalnum` leaves out wildcards and subresources, such as `*` and `pods/status`.
        plurals = [text for text in trees.list_at(rule, "resources") if text.isalnum()]
        for gvr in product(sorted(groups), sorted(versions), sorted(plurals)):
            resource = find(*gvr)
            if resource is not None and len(kinds) < KINDS_MAX:
                kinds.add(resource)
    return sorted(kinds, key=lambda kind: (kind.group, kind.version, kind.kind))


def warnings(policy: Json, kinds: Mapping[str, CelType], params: CelType | None) -> list[Json]:
    """Return the expressionWarnings of a policy.

    `kinds` has the CEL type of each matched kind, by its name in the warnings. `params` is the type
    of the policy's paramKind, if that is known.
    """
    type_warnings = []
    for path, validation in trees.indexed(policy, "spec.validations"):
        for key in ("expression", "messageExpression"):
            text = validation.get(key)
            warning = _type_errors(policy, text, kinds, params) if text else ""
            if warning:
                type_warnings.append({"fieldRef": f"{path}.{key}", "warning": warning})
    return type_warnings


def _type_errors(
    policy: Json, text: str, kinds: Mapping[str, CelType], params: CelType | None
) -> str:
    errors = []
    for name, kind in kinds.items():
        types = {"object": kind, "oldObject": kind}
        if params is not None:
            types["params"] = params
        has_params = trees.at(policy, "spec.paramKind") is not None
        compiler = Compiler(params=has_params, types=types)
        for variable in trees.list_at(policy, "spec.variables"):
            compiler.define(variable["name"], variable["expression"])
        if issues := compiler.compile(text).issues:
            errors.append(f"{name}: {issues}\n")
    return "\n".join(errors)


def is_checked(policy: Json) -> bool:
    """Return whether the policy's current generation has been type-checked."""
    status = trees.dict_at(policy, "status")
    generation = trees.int_at(policy, "metadata.generation")
    return "typeChecking" in status and status.get("observedGeneration") == generation


def status(policy: Json, type_warnings: Sequence[Json]) -> Json:
    """Return the policy's status with the type-checking warnings."""
    return {
        **trees.dict_at(policy, "status"),
        "observedGeneration": trees.int_at(policy, "metadata.generation"),
        "typeChecking": {"expressionWarnings": [*type_warnings]} if type_warnings else {},
    }
