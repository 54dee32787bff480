"""Strategies for ValidatingAdmissionPolicy, MutatingAdmissionPolicy and their bindings.

A *strategy* holds the API server's rules for one resource. These strategies validate the objects,
which includes compiling their CEL expressions; a compiled expression's `fault` is its error
message, if it has one. Validators yield `Causes`, which are Kubernetes' field errors.
Applying the policies to requests is the job of `..admission.policies`.

Source: Kubernetes pkg/registry/admissionregistration, pkg/apis/admissionregistration/validation.
"""

import re
from typing import TYPE_CHECKING, Final

from pybernetes.cel.types import BOOL, NULL, STRING
from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import OBJECT_METADATA, Strategy
from ..rules import admission_rules, checks, condition_rules
from ..rules.checks import Causes

if TYPE_CHECKING:
    from ..rules.expressions import Compiler

AUDIT_ANNOTATIONS_MAX: Final = 20
AUDIT_EXPRESSION_BYTES_MAX: Final = 5 * 1024

_ACTIONS: Final = ("Audit", "Deny", "Warn")
_MUTABLE_OPERATIONS: Final = ("*", "CONNECT", "CREATE", "UPDATE")
_REASONS: Final = ("Forbidden", "Invalid", "RequestEntityTooLarge")
_PATCH_FIELDS: Final = {"ApplyConfiguration": "applyConfiguration", "JSONPatch": "jsonPatch"}
"""For each patchType of a mutation, the field that holds its expression."""
_RESERVED: Final = re.compile(
    "true|false|null|in|as|break|const|continue|else|for|function|if|import|let|loop|package|"
    "namespace|return|var|void|while"
)
"""CEL reserved words, which cannot be variable names."""


class ValidatingPolicies(Strategy):
    """admissionregistration.k8s.io/v1 ValidatingAdmissionPolicy."""

    allows_unqualified_finalizers = True
    skips_schema_validation = True  # `validate` covers the schema's checks
    has_status = True
    status_preserves = OBJECT_METADATA  # a status update cannot change labels and the like
    has_generation = True
    needs_resource_version = True
    columns = (
        cols.NAME,
        cols.item_count("Validations", "spec.validations", "Number of validations."),
        cols.computed(
            "ParamKind", lambda obj: _param_kind_cell(obj), "Kind of the parameter objects."
        ),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Validate the match constraints, validations and audit annotations."""
        spec = trees.members(obj, "spec")
        compiler = _new_compiler(spec, has_variables=bool(spec.get("variables")))
        yield from _validate_policy(obj, compiler)
        annotations = trees.items(spec, "auditAnnotations")
        if not spec.get("validations") and not annotations:
            detail = "validations or auditAnnotations must contain at least one item"
            yield checks.required("spec.validations", detail)
            yield checks.required("spec.auditAnnotations", detail)
        for path, validation in trees.indexed(obj, "spec.validations"):
            yield from _validate_validation_rule(path, validation, compiler)
        if len(annotations) > AUDIT_ANNOTATIONS_MAX:
            detail = f"must not have more than {AUDIT_ANNOTATIONS_MAX} auditAnnotations"
            yield checks.invalid("spec.auditAnnotations", annotations, detail)
        seen: set[str] = set()
        for path, annotation in trees.indexed(obj, "spec.auditAnnotations"):
            key = annotation.get("key") or ""
            yield from _validate_audit_annotation(path, annotation, trees.name_of(obj), compiler)
            if key in seen:
                yield checks.duplicate(f"{path}.key", key)
            seen.add(key)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Validate the type-checking warnings and conditions of a status update."""
        if subresource != "status":
            return
        for path, warning in trees.indexed(new, "status.typeChecking.expressionWarnings"):
            for key in ("warning", "fieldRef"):
                if not (warning.get(key) or "").strip():
                    yield checks.required(f"{path}.{key}")
        conditions = trees.items(new, "status.conditions")
        yield from condition_rules.conditions("status.conditions", conditions)


class MutatingPolicies(Strategy):
    """admissionregistration.k8s.io/v1 MutatingAdmissionPolicy."""

    allows_unqualified_finalizers = True
    skips_schema_validation = True
    has_generation = True
    needs_resource_version = True
    columns = (
        cols.NAME,
        cols.item_count("Mutations", "spec.mutations", "Number of mutations."),
        cols.computed(
            "ParamKind", lambda obj: _param_kind_cell(obj), "Kind of the parameter objects."
        ),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Validate the match constraints, mutations and reinvocation policy."""
        compiler = _new_compiler(trees.members(obj, "spec"), has_variables=True)
        yield from _validate_policy(obj, compiler, is_mutating=True)
        if not trees.items(obj, "spec.mutations"):
            yield checks.required("spec.mutations", "mutations must contain at least one item")
        for path, mutation in trees.indexed(obj, "spec.mutations"):
            yield from _validate_mutation(path, mutation, compiler)
        policy = trees.text(obj, "spec.reinvocationPolicy")
        supported = admission_rules.REINVOCATION_POLICIES
        yield from checks.required_one_of("spec.reinvocationPolicy", policy, supported)


class MutatingBindings(Strategy):
    """admissionregistration.k8s.io/v1 MutatingAdmissionPolicyBinding."""

    allows_unqualified_finalizers = True
    skips_schema_validation = True
    has_generation = True
    needs_resource_version = True
    columns = (
        cols.NAME,
        cols.at("PolicyName", "spec.policyName"),
        cols.computed(
            "ParamRef", lambda obj: _param_ref_cell(obj), "The objects used as parameters."
        ),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Validate the policy name, paramRef and matchResources."""
        yield from _validate_binding(obj)
        yield from _require_mutable_operations(
            "spec.matchResources", trees.members(obj, "spec.matchResources")
        )


class ValidatingBindings(MutatingBindings):
    """admissionregistration.k8s.io/v1 ValidatingAdmissionPolicyBinding.

    It inherits only the flags and columns, which are the same for both kinds of binding.
    """

    def validate(self, obj: Json) -> Causes:
        """Validate the policy name, paramRef, matchResources and validationActions."""
        yield from _validate_binding(obj)
        field = "spec.validationActions"
        actions = trees.items(obj, "spec.validationActions")
        for index, action in enumerate(actions):
            if action not in _ACTIONS:
                yield checks.not_supported(f"{field}[{index}]", action, _ACTIONS)
            if action in actions[:index]:
                yield checks.duplicate(f"{field}[{index}]", action)
        if "Deny" in actions and "Warn" in actions:
            yield checks.invalid(
                field,
                actions,
                "must not contain both Deny and Warn (repeating the same validation failure "
                "information in the API response and headers serves no purpose)",
            )
        if not actions:
            yield checks.required(field, "at least one validation action is required")


def _new_compiler(spec: Json, *, has_variables: bool) -> "Compiler":
    """Return a policy's CEL compiler. With `has_variables`, expressions may read `variables`."""
    from ..rules.expressions import Compiler  # lazy: CEL is slow to import

    return Compiler(params=spec.get("paramKind") is not None, composes=has_variables)


def _validate_policy(obj: Json, compiler: "Compiler", *, is_mutating: bool = False) -> Causes:
    """Validate the fields that both kinds of policy have; define its variables in `compiler`."""
    spec = trees.members(obj, "spec")
    policies = admission_rules.FAILURE_POLICIES
    yield from checks.unset_or_one_of("spec.failurePolicy", spec.get("failurePolicy"), policies)
    if spec.get("paramKind") is not None:
        yield from _validate_param_kind("spec.paramKind", spec["paramKind"])
    field = "spec.matchConstraints"
    constraints = spec.get("matchConstraints")
    if constraints is None:
        yield checks.required(field)
    else:
        yield from admission_rules.match_resources(field, constraints)
        if not constraints.get("resourceRules"):
            yield checks.required(f"{field}.resourceRules")
        if is_mutating:
            yield from _require_mutable_operations(field, constraints)
    conditions = trees.items(spec, "matchConditions")
    params = spec.get("paramKind") is not None
    yield from admission_rules.conditions("spec.matchConditions", conditions, params=params)
    for path, variable in trees.indexed(spec, "variables", base="spec."):
        name = variable.get("name") or ""
        if not name.strip():
            yield checks.required(f"{path}.name", "name is not specified")
        elif not re.fullmatch("[_a-zA-Z][_a-zA-Z0-9]*", name) or _RESERVED.fullmatch(name):
            yield checks.invalid(f"{path}.name", name, "must be a valid CEL identifier")
        text = variable.get("expression") or ""
        if not text.strip():
            yield checks.required(f"{path}.expression", "expression is not specified")
        elif fault := compiler.define(name, text).fault:
            yield checks.invalid(f"{path}.expression", text, fault)


def _validate_param_kind(path: str, param_kind: Json) -> Causes:
    api_version = param_kind.get("apiVersion") or ""
    kind = param_kind.get("kind") or ""
    field = f"{path}.apiVersion"
    group, _, version = api_version.rpartition("/")
    if not api_version:
        yield checks.required(field)
    elif "/" in group:
        detail = f"unexpected GroupVersion string: {api_version}"
        yield checks.invalid(field, api_version, detail)
    else:
        if group and (messages := names.dns1123_subdomain(group)):
            yield checks.invalid(field, group, ",".join(messages))
        if not version:
            yield checks.invalid(field, api_version, "version must be specified")
        elif messages := names.dns1035_label(version):
            yield checks.invalid(field, version, ",".join(messages))
    if not kind:
        yield checks.required(f"{path}.kind")
    elif messages := names.dns1035_label(kind.lower()):
        detail = f"may have mixed case, but should otherwise match: {','.join(messages)}"
        yield checks.invalid(f"{path}.kind", kind, detail)


def _require_mutable_operations(path: str, match_resources: Json) -> Causes:
    """Reject the DELETE operation, which cannot be mutated."""
    for rule in trees.items(match_resources, "resourceRules"):
        for operation in trees.items(rule, "operations"):
            if operation not in _MUTABLE_OPERATIONS:
                field = f"{path}.resourceRules.operations"
                yield checks.not_supported(field, operation, _MUTABLE_OPERATIONS)


def _validate_validation_rule(path: str, validation: Json, compiler: "Compiler") -> Causes:
    """Validate one item of `spec.validations`."""
    text = validation.get("expression") or ""
    if not text.strip():
        yield checks.required(f"{path}.expression", "expression is not specified")
    elif fault := compiler.compile(text, expected_types=(BOOL,)).fault:
        yield checks.invalid(f"{path}.expression", text, fault)
    field = f"{path}.messageExpression"
    text = validation.get("messageExpression") or ""
    if text.strip():
        if fault := compiler.compile(text, (STRING,), has_authorizer=False).fault:
            yield checks.invalid(field, text, fault)
    elif text:
        yield checks.invalid(field, text, "must be non-empty if specified")
    message = validation.get("message") or ""
    if message and not message.strip():
        yield checks.invalid(f"{path}.message", message, "must be non-empty if specified")
    elif re.search(r"[\n\r]", message.strip()):
        yield checks.invalid(f"{path}.message", message, "must not contain line breaks")
    yield from checks.unset_or_one_of(f"{path}.reason", validation.get("reason"), _REASONS)


def _validate_audit_annotation(
    path: str, annotation: Json, policy_name: str, compiler: "Compiler"
) -> Causes:
    key = annotation.get("key") or ""
    value = annotation.get("valueExpression") or ""
    expression = value.strip()
    if policy_name:
        yield from checks.named(f"{path}.key", f"{policy_name}/{key}", names.qualified_name)
    else:
        yield checks.invalid(f"{path}.key", key, "requires metadata.name be non-empty")
    field = f"{path}.valueExpression"
    if not expression:
        yield checks.required(field, "valueExpression is not specified")
    elif len(expression.encode()) > AUDIT_EXPRESSION_BYTES_MAX:
        yield checks.required(
            field, f"must not exceed {AUDIT_EXPRESSION_BYTES_MAX} bytes in length"
        )
    elif fault := compiler.compile(expression, (STRING, NULL)).fault:
        yield checks.invalid(field, value, fault)


def _validate_mutation(path: str, mutation: Json, compiler: "Compiler") -> Causes:
    """Require a valid expression in the field that the patchType names, and none in the other."""
    chosen_type = mutation.get("patchType")
    yield from checks.required_one_of(f"{path}.patchType", chosen_type, _PATCH_FIELDS)
    if chosen_type not in _PATCH_FIELDS:
        return
    for patch_type, member in _PATCH_FIELDS.items():
        value = mutation.get(member)
        field = f"{path}.{member}"
        if chosen_type != patch_type:
            if value is not None:
                detail = f"must not be specified when patchType is {chosen_type}"
                # The error shows a placeholder, such as `{jsonPatch}`, instead of the value.
                yield checks.invalid(field, f"{{{member}}}", detail)
        elif value is None:
            yield checks.required(field, f"must be specified when patchType is {chosen_type}")
        elif text := (value.get("expression") or "").strip():
            if fault := compiler.mutation(text, is_patch=member == "jsonPatch").fault:
                yield checks.invalid(f"{field}.expression", text, fault)
        else:
            yield checks.required(f"{field}.expression")


def _validate_binding(obj: Json) -> Causes:
    name = trees.text(obj, "spec.policyName")
    reference = trees.at(obj, "spec.paramRef")
    yield from checks.required_name("spec.policyName", name, names.dns1123_subdomain)
    if reference is not None:
        yield from _validate_param_ref("spec.paramRef", reference)
    resources = trees.at(obj, "spec.matchResources")
    if resources is not None:
        yield from admission_rules.match_resources("spec.matchResources", resources)


def _validate_param_ref(path: str, reference: Json) -> Causes:
    name = reference.get("name") or ""
    selector = reference.get("selector")
    has_both = bool(name) and selector is not None
    detail = "name and selector are mutually exclusive"
    if name:
        yield from checks.named(f"{path}.name", name, names.path_segment)
    if has_both:
        yield checks.forbidden(f"{path}.name", detail)
    yield from checks.label_selector(f"{path}.selector", selector)
    if has_both:
        yield checks.forbidden(f"{path}.selector", detail)
    if not name and selector is None:
        yield checks.required(path, "one of name or selector must be specified")
    action = reference.get("parameterNotFoundAction")
    yield from checks.required_one_of(f"{path}.parameterNotFoundAction", action, ("Deny", "Allow"))


def _param_kind_cell(obj: Json) -> str:
    kind = trees.at(obj, "spec.paramKind")
    return f"{kind.get('apiVersion')}/{kind.get('kind')}" if kind else cols.UNSET


def _param_ref_cell(obj: Json) -> str:
    reference = trees.at(obj, "spec.paramRef") or {}
    if reference.get("name"):
        return f"{reference.get('namespace') or '*'}/{reference['name']}"
    if reference.get("selector") is not None:
        return cols.selector_text(reference["selector"])
    return cols.UNSET
