# Generated from protos/kube by tools/genkube.py. Do not edit.
"""The kinds of admissionregistration.k8s.io/v1."""

from typing import ClassVar

from msgspec import Struct, field

from pybernetes.machinery.resource import Resource

from ._names import json_name
from .meta_v1 import Condition, LabelSelector, ListMeta, ObjectMeta


class ApplyConfiguration(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Mutates an object by merging a partial object into it."""

    expression: str = ""


class AuditAnnotation(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Adds an annotation to the audit event of a request."""

    key: str = ""
    value_expression: str = ""


class ExpressionWarning(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A type checking warning for one expression."""

    field_ref: str = ""
    warning: str = ""


class JSONPatch(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Mutates an object with a JSON Patch."""

    expression: str = ""


class MatchCondition(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A CEL condition that a request must meet."""

    name: str = ""
    expression: str = ""


class NamedRuleWithOperations(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Matches operations on resources, optionally restricted to certain object names."""

    resource_names: tuple[str, ...] = ()
    operations: tuple[str, ...] = ()
    api_groups: tuple[str, ...] = ()
    api_versions: tuple[str, ...] = ()
    resources: tuple[str, ...] = ()
    scope: str | None = None


class MatchResources(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Selects the requests that a policy applies to."""

    namespace_selector: LabelSelector | None = None
    object_selector: LabelSelector | None = None
    resource_rules: tuple[NamedRuleWithOperations, ...] = ()
    exclude_resource_rules: tuple[NamedRuleWithOperations, ...] = ()
    match_policy: str | None = None


class ParamKind(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The API version and kind of a policy's parameter objects."""

    api_version: str = ""
    kind: str = ""


class Variable(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A named CEL expression."""

    name: str = ""
    expression: str = ""


class Mutation(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """One mutation of an object."""

    patch_type: str = ""
    apply_configuration: ApplyConfiguration | None = None
    json_patch: JSONPatch | None = None


class MutatingAdmissionPolicySpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The requests that a policy matches and the mutations it applies."""

    param_kind: ParamKind | None = None
    match_constraints: MatchResources | None = None
    variables: tuple[Variable, ...] = ()
    mutations: tuple[Mutation, ...] = ()
    failure_policy: str | None = None
    match_conditions: tuple[MatchCondition, ...] = ()
    reinvocation_policy: str = ""


class MutatingAdmissionPolicy(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Mutates objects during admission, using CEL expressions."""

    resource: ClassVar[Resource] = Resource(
        "admissionregistration.k8s.io", "v1", "MutatingAdmissionPolicy", "mutatingadmissionpolicies", False
    )
    api_version: str = field(default_factory=lambda: "admissionregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "MutatingAdmissionPolicy")
    metadata: ObjectMeta = ObjectMeta()
    spec: MutatingAdmissionPolicySpec = MutatingAdmissionPolicySpec()


class ParamRef(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Selects the objects that a policy uses as parameters."""

    name: str = ""
    namespace: str = ""
    selector: LabelSelector | None = None
    parameter_not_found_action: str | None = None


class MutatingAdmissionPolicyBindingSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The policy to bind, its parameters and the requests it applies to."""

    policy_name: str = ""
    param_ref: ParamRef | None = None
    match_resources: MatchResources | None = None


class MutatingAdmissionPolicyBinding(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Activates a MutatingAdmissionPolicy and supplies its parameters."""

    resource: ClassVar[Resource] = Resource(
        "admissionregistration.k8s.io", "v1", "MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings", False
    )
    api_version: str = field(default_factory=lambda: "admissionregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "MutatingAdmissionPolicyBinding")
    metadata: ObjectMeta = ObjectMeta()
    spec: MutatingAdmissionPolicyBindingSpec = MutatingAdmissionPolicyBindingSpec()


class MutatingAdmissionPolicyBindingList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of MutatingAdmissionPolicyBinding objects."""

    api_version: str = field(default_factory=lambda: "admissionregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "MutatingAdmissionPolicyBindingList")
    metadata: ListMeta = ListMeta()
    items: tuple[MutatingAdmissionPolicyBinding, ...] = ()


class MutatingAdmissionPolicyList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of MutatingAdmissionPolicy objects."""

    api_version: str = field(default_factory=lambda: "admissionregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "MutatingAdmissionPolicyList")
    metadata: ListMeta = ListMeta()
    items: tuple[MutatingAdmissionPolicy, ...] = ()


class ServiceReference(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """References a Service and one of its ports."""

    namespace: str = ""
    name: str = ""
    path: str | None = None
    port: int | None = None


class WebhookClientConfig(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """How the API server connects to a webhook."""

    url: str | None = None
    service: ServiceReference | None = None
    ca_bundle: str = ""


class RuleWithOperations(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Matches operations on resources."""

    operations: tuple[str, ...] = ()
    api_groups: tuple[str, ...] = ()
    api_versions: tuple[str, ...] = ()
    resources: tuple[str, ...] = ()
    scope: str | None = None


class MutatingWebhook(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """An admission webhook that can modify the objects in requests."""

    name: str = ""
    client_config: WebhookClientConfig = WebhookClientConfig()
    rules: tuple[RuleWithOperations, ...] = ()
    failure_policy: str | None = None
    match_policy: str | None = None
    namespace_selector: LabelSelector | None = None
    object_selector: LabelSelector | None = None
    side_effects: str | None = None
    timeout_seconds: int | None = None
    admission_review_versions: tuple[str, ...] = ()
    reinvocation_policy: str | None = None
    match_conditions: tuple[MatchCondition, ...] = ()


class MutatingWebhookConfiguration(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Registers admission webhooks that can modify objects."""

    resource: ClassVar[Resource] = Resource(
        "admissionregistration.k8s.io", "v1", "MutatingWebhookConfiguration", "mutatingwebhookconfigurations", False
    )
    api_version: str = field(default_factory=lambda: "admissionregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "MutatingWebhookConfiguration")
    metadata: ObjectMeta = ObjectMeta()
    webhooks: tuple[MutatingWebhook, ...] = ()


class MutatingWebhookConfigurationList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of MutatingWebhookConfiguration objects."""

    api_version: str = field(default_factory=lambda: "admissionregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "MutatingWebhookConfigurationList")
    metadata: ListMeta = ListMeta()
    items: tuple[MutatingWebhookConfiguration, ...] = ()


class Rule(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Matches resources by API group, version, name and scope."""

    api_groups: tuple[str, ...] = ()
    api_versions: tuple[str, ...] = ()
    resources: tuple[str, ...] = ()
    scope: str | None = None


class TypeChecking(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Results of type checking a policy's CEL expressions."""

    expression_warnings: tuple[ExpressionWarning, ...] = ()


class Validation(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A CEL check that a request must pass."""

    expression: str = ""
    message: str = ""
    reason: str | None = None
    message_expression: str = ""


class ValidatingAdmissionPolicySpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The requests that a policy matches and the validations it runs."""

    param_kind: ParamKind | None = None
    match_constraints: MatchResources | None = None
    validations: tuple[Validation, ...] = ()
    failure_policy: str | None = None
    audit_annotations: tuple[AuditAnnotation, ...] = ()
    match_conditions: tuple[MatchCondition, ...] = ()
    variables: tuple[Variable, ...] = ()


class ValidatingAdmissionPolicyStatus(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Observed state of a ValidatingAdmissionPolicy."""

    observed_generation: int = 0
    type_checking: TypeChecking | None = None
    conditions: tuple[Condition, ...] = ()


class ValidatingAdmissionPolicy(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Validates requests during admission, using CEL expressions."""

    resource: ClassVar[Resource] = Resource(
        "admissionregistration.k8s.io", "v1", "ValidatingAdmissionPolicy", "validatingadmissionpolicies", False
    )
    api_version: str = field(default_factory=lambda: "admissionregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "ValidatingAdmissionPolicy")
    metadata: ObjectMeta = ObjectMeta()
    spec: ValidatingAdmissionPolicySpec = ValidatingAdmissionPolicySpec()
    status: ValidatingAdmissionPolicyStatus = ValidatingAdmissionPolicyStatus()


class ValidatingAdmissionPolicyBindingSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The policy to bind, its parameters, the requests it applies to and how it is enforced."""

    policy_name: str = ""
    param_ref: ParamRef | None = None
    match_resources: MatchResources | None = None
    validation_actions: tuple[str, ...] = ()


class ValidatingAdmissionPolicyBinding(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Activates a ValidatingAdmissionPolicy and supplies its parameters."""

    resource: ClassVar[Resource] = Resource(
        "admissionregistration.k8s.io", "v1", "ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybindings", False
    )
    api_version: str = field(default_factory=lambda: "admissionregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "ValidatingAdmissionPolicyBinding")
    metadata: ObjectMeta = ObjectMeta()
    spec: ValidatingAdmissionPolicyBindingSpec = ValidatingAdmissionPolicyBindingSpec()


class ValidatingAdmissionPolicyBindingList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of ValidatingAdmissionPolicyBinding objects."""

    api_version: str = field(default_factory=lambda: "admissionregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "ValidatingAdmissionPolicyBindingList")
    metadata: ListMeta = ListMeta()
    items: tuple[ValidatingAdmissionPolicyBinding, ...] = ()


class ValidatingAdmissionPolicyList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of ValidatingAdmissionPolicy objects."""

    api_version: str = field(default_factory=lambda: "admissionregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "ValidatingAdmissionPolicyList")
    metadata: ListMeta = ListMeta()
    items: tuple[ValidatingAdmissionPolicy, ...] = ()


class ValidatingWebhook(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """An admission webhook that can reject requests."""

    name: str = ""
    client_config: WebhookClientConfig = WebhookClientConfig()
    rules: tuple[RuleWithOperations, ...] = ()
    failure_policy: str | None = None
    match_policy: str | None = None
    namespace_selector: LabelSelector | None = None
    object_selector: LabelSelector | None = None
    side_effects: str | None = None
    timeout_seconds: int | None = None
    admission_review_versions: tuple[str, ...] = ()
    match_conditions: tuple[MatchCondition, ...] = ()


class ValidatingWebhookConfiguration(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Registers admission webhooks that can reject requests."""

    resource: ClassVar[Resource] = Resource(
        "admissionregistration.k8s.io", "v1", "ValidatingWebhookConfiguration", "validatingwebhookconfigurations", False
    )
    api_version: str = field(default_factory=lambda: "admissionregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "ValidatingWebhookConfiguration")
    metadata: ObjectMeta = ObjectMeta()
    webhooks: tuple[ValidatingWebhook, ...] = ()


class ValidatingWebhookConfigurationList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of ValidatingWebhookConfiguration objects."""

    api_version: str = field(default_factory=lambda: "admissionregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "ValidatingWebhookConfigurationList")
    metadata: ListMeta = ListMeta()
    items: tuple[ValidatingWebhookConfiguration, ...] = ()
