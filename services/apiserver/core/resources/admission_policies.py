"""Strategies for ValidatingAdmissionPolicy, MutatingAdmissionPolicy and their bindings.

The strategies validate the objects, which includes compiling their CEL expressions. Applying the
policies to requests is the job of `..admission.policies`.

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

_VALIDATION_ACTIONS: Final = ("Audit", "Deny", "Warn")
_MUTABLE_OPERATIONS: Final = ("*", "CONNECT", "CREATE", "UPDATE")
_DENIAL_REASONS: Final = ("Forbidden", "Invalid", "RequestEntityTooLarge")
_PATCH_FIELDS: Final = {"ApplyConfiguration": "applyConfiguration", "JSONPatch": "jsonPatch"}
"""For each patchType of a mutation, the field that holds its expression."""
_CEL_IDENTIFIER: Final = re.compile("[_a-zA-Z][_a-zA-Z0-9]*")
_CEL_RESERVED_WORDS: Final = re.compile(
    "true|false|null|in|as|break|const|continue|else|for|function|if|import|let|loop|package|"
    "namespace|return|var|void|while"
)


def _param_kind_cell(obj: Json) -> str:
    param_kind = trees.at(obj, "spec.paramKind")
    return f"{param_kind.get('apiVersion')}/{param_kind.get('kind')}" if param_kind else cols.UNSET


class ValidatingPolicies(Strategy):
    """admissionregistration.k8s.io/v1 ValidatingAdmissionPolicy."""

    allows_unqualified_finalizers = True
    skips_schema_validation = True
    has_status = True
    status_preserves = OBJECT_METADATA
    has_generation = True
    needs_resource_version = True
    columns = (
        cols.NAME,
        cols.item_count("Validations", "spec.validations", "Number of validations."),
        cols.computed("ParamKind", _param_kind_cell, "Kind of the parameter objects."),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Validate the match constraints, validations and audit annotations."""
        spec = trees.dict_at(obj, "spec")
        compiler = _new_compiler(spec, has_variables=bool(spec.get("variables")))
        yield from _validate_common_policy_fields(obj, compiler)
        audit_annotations = trees.list_at(spec, "auditAnnotations")
        if not spec.get("validations") and not audit_annotations:
            detail = "validations or auditAnnotations must contain at least one item"
            yield checks.required("spec.validations", detail)
            yield checks.required("spec.auditAnnotations", detail)
        for path, validation in trees.indexed(obj, "spec.validations"):
            yield from _validate_validation_rule(path, validation, compiler)
        if len(audit_annotations) > AUDIT_ANNOTATIONS_MAX:
            detail = f"must not have more than {AUDIT_ANNOTATIONS_MAX} auditAnnotations"
            yield checks.invalid("spec.auditAnnotations", audit_annotations, detail)
        seen_keys: set[str] = set()
        for path, annotation in trees.indexed(obj, "spec.auditAnnotations"):
            key = annotation.get("key") or ""
            yield from _validate_audit_annotation(path, annotation, trees.name_of(obj), compiler)
            if key in seen_keys:
                yield checks.duplicate(f"{path}.key", key)
            seen_keys.add(key)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Validate the type-checking warnings and conditions of a status update."""
        if subresource != "status":
            return
        for path, warning in trees.indexed(new, "status.typeChecking.expressionWarnings"):
            for key in ("warning", "fieldRef"):
                if not (warning.get(key) or "").strip():
                    yield checks.required(f"{path}.{key}")
        conditions = trees.list_at(new, "status.conditions")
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
        cols.computed("ParamKind", _param_kind_cell, "Kind of the parameter objects."),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Validate the match constraints, mutations and reinvocation policy."""
        compiler = _new_compiler(trees.dict_at(obj, "spec"), has_variables=True)
        yield from _validate_common_policy_fields(obj, compiler, is_mutating=True)
        if not trees.list_at(obj, "spec.mutations"):
            yield checks.required("spec.mutations", "mutations must contain at least one item")
        for path, mutation in trees.indexed(obj, "spec.mutations"):
            yield from _validate_mutation(path, mutation, compiler)
        policy = trees.text_at(obj, "spec.reinvocationPolicy")
        supported = admission_rules.REINVOCATION_POLICIES
        yield from checks.required_one_of("spec.reinvocationPolicy", policy, supported)


def _param_ref_cell(obj: Json) -> str:
    param_ref = trees.at(obj, "spec.paramRef") or {}
    if param_ref.get("name"):
        return f"{param_ref.get('namespace') or '*'}/{param_ref['name']}"
    if param_ref.get("selector") is not None:
        return cols.selector_text(param_ref["selector"])
    return cols.UNSET


class _Bindings(Strategy):
    """The flags and columns that both kinds of binding have."""

    allows_unqualified_finalizers = True
    skips_schema_validation = True
    has_generation = True
    needs_resource_version = True
    columns = (
        cols.NAME,
        cols.at("PolicyName", "spec.policyName"),
        cols.computed("ParamRef", _param_ref_cell, "The objects used as parameters."),
        cols.AGE,
    )


class MutatingBindings(_Bindings):
    """admissionregistration.k8s.io/v1 MutatingAdmissionPolicyBinding."""

    def validate(self, obj: Json) -> Causes:
        """Validate the policy name, paramRef and matchResources."""
        yield from _validate_common_binding_fields(obj)
        yield from _require_mutable_operations(
            "spec.matchResources", trees.dict_at(obj, "spec.matchResources")
        )


class ValidatingBindings(_Bindings):
    """admissionregistration.k8s.io/v1 ValidatingAdmissionPolicyBinding."""

    def validate(self, obj: Json) -> Causes:
        """Validate the policy name, paramRef, matchResources and validationActions."""
        yield from _validate_common_binding_fields(obj)
        field = "spec.validationActions"
        actions = trees.list_at(obj, "spec.validationActions")
        for index, action in enumerate(actions):
            if action not in _VALIDATION_ACTIONS:
                yield checks.not_supported(f"{field}[{index}]", action, _VALIDATION_ACTIONS)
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


def _validate_common_policy_fields(
    obj: Json, compiler: "Compiler", *, is_mutating: bool = False
) -> Causes:
    """Validate the fields that both kinds of policy have; define its variables in `compiler`."""
    spec = trees.dict_at(obj, "spec")
    failure_policies = admission_rules.FAILURE_POLICIES
    yield from checks.unset_or_one_of(
        "spec.failurePolicy", spec.get("failurePolicy"), failure_policies
    )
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
    conditions = trees.list_at(spec, "matchConditions")
    has_params = spec.get("paramKind") is not None
    yield from admission_rules.conditions("spec.matchConditions", conditions, params=has_params)
    yield from _validate_and_define_variables(spec, compiler)


def _validate_and_define_variables(spec: Json, compiler: "Compiler") -> Causes:
    for path, variable in trees.indexed(spec, "variables", base="spec."):
        name = variable.get("name") or ""
        if not name.strip():
            yield checks.required(f"{path}.name", "name is not specified")
        elif not _CEL_IDENTIFIER.fullmatch(name) or _CEL_RESERVED_WORDS.fullmatch(name):
            yield checks.invalid(f"{path}.name", name, "must be a valid CEL identifier")
        expression = variable.get("expression") or ""
        if not expression.strip():
            yield checks.required(f"{path}.expression", "expression is not specified")
        elif compile_error := compiler.define(name, expression).fault:
            yield checks.invalid(f"{path}.expression", expression, compile_error)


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
        if group and (messages := names.dns1123_subdomain_errors(group)):
            yield checks.invalid(field, group, ",".join(messages))
        if not version:
            yield checks.invalid(field, api_version, "version must be specified")
        elif messages := names.dns1035_label_errors(version):
            yield checks.invalid(field, version, ",".join(messages))
    if not kind:
        yield checks.required(f"{path}.kind")
    elif messages := names.dns1035_label_errors(kind.lower()):
        detail = f"may have mixed case, but should otherwise match: {','.join(messages)}"
        yield checks.invalid(f"{path}.kind", kind, detail)


def _require_mutable_operations(path: str, match_resources: Json) -> Causes:
    """Reject the DELETE operation, which cannot be mutated."""
    for rule in trees.list_at(match_resources, "resourceRules"):
        for operation in trees.list_at(rule, "operations"):
            if operation not in _MUTABLE_OPERATIONS:
                field = f"{path}.resourceRules.operations"
                yield checks.not_supported(field, operation, _MUTABLE_OPERATIONS)


def _validate_validation_rule(path: str, validation: Json, compiler: "Compiler") -> Causes:
    """Validate one item of `spec.validations`."""
    expression = validation.get("expression") or ""
    if not expression.strip():
        yield checks.required(f"{path}.expression", "expression is not specified")
    elif compile_error := compiler.compile(expression, expected_types=(BOOL,)).fault:
        yield checks.invalid(f"{path}.expression", expression, compile_error)
    field = f"{path}.messageExpression"
    message_expression = validation.get("messageExpression") or ""
    if message_expression.strip():
        compiled = compiler.compile(
            message_expression, expected_types=(STRING,), has_authorizer=False
        )
        if compile_error := compiled.fault:
            yield checks.invalid(field, message_expression, compile_error)
    elif message_expression:
        yield checks.invalid(field, message_expression, "must be non-empty if specified")
    message = validation.get("message") or ""
    if message and not message.strip():
        yield checks.invalid(f"{path}.message", message, "must be non-empty if specified")
    elif re.search(r"[\n\r]", message.strip()):
        yield checks.invalid(f"{path}.message", message, "must not contain line breaks")
    yield from checks.unset_or_one_of(f"{path}.reason", validation.get("reason"), _DENIAL_REASONS)


def _validate_audit_annotation(
    path: str, annotation: Json, policy_name: str, compiler: "Compiler"
) -> Causes:
    key = annotation.get("key") or ""
    untrimmed_expression = annotation.get("valueExpression") or ""
    expression = untrimmed_expression.strip()
    if policy_name:
        yield from checks.named(f"{path}.key", f"{policy_name}/{key}", names.qualified_name_errors)
    else:
        yield checks.invalid(f"{path}.key", key, "requires metadata.name be non-empty")
    field = f"{path}.valueExpression"
    if not expression:
        yield checks.required(field, "valueExpression is not specified")
    elif len(expression.encode()) > AUDIT_EXPRESSION_BYTES_MAX:
        yield checks.required(
            field, f"must not exceed {AUDIT_EXPRESSION_BYTES_MAX} bytes in length"
        )
    elif compile_error := compiler.compile(expression, expected_types=(STRING, NULL)).fault:
        yield checks.invalid(field, untrimmed_expression, compile_error)


def _validate_mutation(path: str, mutation: Json, compiler: "Compiler") -> Causes:
    """Require a valid expression in the field that the patchType names, and none in the other."""
    chosen_type = mutation.get("patchType")
    yield from checks.required_one_of(f"{path}.patchType", chosen_type, _PATCH_FIELDS)
    if chosen_type not in _PATCH_FIELDS:
        return
    for patch_type, key in _PATCH_FIELDS.items():
        patch = mutation.get(key)
        field = f"{path}.{key}"
        if chosen_type != patch_type:
            if patch is not None:
                detail = f"must not be specified when patchType is {chosen_type}"
                # The error shows a placeholder, such as `{jsonPatch}`, instead of the value.
                yield checks.invalid(field, f"{{{key}}}", detail)
        elif patch is None:
            yield checks.required(field, f"must be specified when patchType is {chosen_type}")
        elif expression := (patch.get("expression") or "").strip():
            if compile_error := compiler.mutation(expression, is_patch=key == "jsonPatch").fault:
                yield checks.invalid(f"{field}.expression", expression, compile_error)
        else:
            yield checks.required(f"{field}.expression")


def _validate_common_binding_fields(obj: Json) -> Causes:
    policy_name = trees.text_at(obj, "spec.policyName")
    param_ref = trees.at(obj, "spec.paramRef")
    yield from checks.required_name("spec.policyName", policy_name, names.dns1123_subdomain_errors)
    if param_ref is not None:
        yield from _validate_param_ref("spec.paramRef", param_ref)
    match_resources = trees.at(obj, "spec.matchResources")
    if match_resources is not None:
        yield from admission_rules.match_resources("spec.matchResources", match_resources)


def _validate_param_ref(path: str, param_ref: Json) -> Causes:
    name = param_ref.get("name") or ""
    selector = param_ref.get("selector")
    has_both = bool(name) and selector is not None
    detail = "name and selector are mutually exclusive"
    if name:
        yield from checks.named(f"{path}.name", name, names.path_segment_errors)
    if has_both:
        yield checks.forbidden(f"{path}.name", detail)
    yield from checks.label_selector(f"{path}.selector", selector)
    if has_both:
        yield checks.forbidden(f"{path}.selector", detail)
    if not name and selector is None:
        yield checks.required(path, "one of name or selector must be specified")
    action = param_ref.get("parameterNotFoundAction")
    yield from checks.required_one_of(f"{path}.parameterNotFoundAction", action, ("Deny", "Allow"))
