# Generated from protos/kube by tools/genkube.py. Do not edit.
"""The kinds of flowcontrol.apiserver.k8s.io/v1."""

from datetime import datetime
from typing import ClassVar

from msgspec import Struct, field

from pybernetes.machinery.resource import Resource

from ._names import json_name
from .meta_v1 import ListMeta, ObjectMeta


class ExemptPriorityLevelConfiguration(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Concurrency settings of a priority level that is exempt from limits."""

    nominal_concurrency_shares: int | None = None
    lendable_percent: int | None = None


class FlowDistinguisherMethod(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """How requests are divided into flows."""

    type: str = ""


class PriorityLevelConfigurationReference(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """References a PriorityLevelConfiguration."""

    name: str = ""


class UserSubject(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Matches requests by user name."""

    name: str = ""


class GroupSubject(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Matches requests by the user's group."""

    name: str = ""


class ServiceAccountSubject(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Matches requests by ServiceAccount."""

    namespace: str = ""
    name: str = ""


class Subject(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A user, group or ServiceAccount whose requests are matched."""

    kind: str = ""
    user: UserSubject | None = None
    group: GroupSubject | None = None
    service_account: ServiceAccountSubject | None = None


class ResourcePolicyRule(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Matches requests for resources."""

    verbs: tuple[str, ...] = ()
    api_groups: tuple[str, ...] = ()
    resources: tuple[str, ...] = ()
    cluster_scope: bool = False
    namespaces: tuple[str, ...] = ()


class NonResourcePolicyRule(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Matches requests for non-resource URLs."""

    verbs: tuple[str, ...] = ()
    non_resource_urls: tuple[str, ...] = ()


class PolicyRulesWithSubjects(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Matches requests by their subject and by what they access."""

    subjects: tuple[Subject, ...] = ()
    resource_rules: tuple[ResourcePolicyRule, ...] = ()
    non_resource_rules: tuple[NonResourcePolicyRule, ...] = ()


class FlowSchemaSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The requests that a FlowSchema matches and their priority level."""

    priority_level_configuration: PriorityLevelConfigurationReference = PriorityLevelConfigurationReference()
    matching_precedence: int = 0
    distinguisher_method: FlowDistinguisherMethod | None = None
    rules: tuple[PolicyRulesWithSubjects, ...] = ()


class FlowSchemaCondition(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A status condition of a FlowSchema."""

    type: str = ""
    status: str = ""
    last_transition_time: datetime | None = None
    reason: str = ""
    message: str = ""


class FlowSchemaStatus(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Observed state of a FlowSchema."""

    conditions: tuple[FlowSchemaCondition, ...] = ()


class FlowSchema(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Assigns matching requests to a priority level in API Priority and Fairness (APF)."""

    resource: ClassVar[Resource] = Resource(
        "flowcontrol.apiserver.k8s.io", "v1", "FlowSchema", "flowschemas", False
    )
    api_version: str = field(default_factory=lambda: "flowcontrol.apiserver.k8s.io/v1")
    kind: str = field(default_factory=lambda: "FlowSchema")
    metadata: ObjectMeta = ObjectMeta()
    spec: FlowSchemaSpec = FlowSchemaSpec()
    status: FlowSchemaStatus = FlowSchemaStatus()


class FlowSchemaList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of FlowSchema objects."""

    api_version: str = field(default_factory=lambda: "flowcontrol.apiserver.k8s.io/v1")
    kind: str = field(default_factory=lambda: "FlowSchemaList")
    metadata: ListMeta = ListMeta()
    items: tuple[FlowSchema, ...] = ()


class QueuingConfiguration(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Queue settings of a priority level."""

    queues: int = 0
    hand_size: int = 0
    queue_length_limit: int = 0


class LimitResponse(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """How to handle requests that exceed the concurrency limit."""

    type: str = ""
    queuing: QueuingConfiguration | None = None


class LimitedPriorityLevelConfiguration(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Concurrency settings of a limited priority level."""

    nominal_concurrency_shares: int | None = None
    limit_response: LimitResponse = LimitResponse()
    lendable_percent: int | None = None
    borrowing_limit_percent: int | None = None


class PriorityLevelConfigurationSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Desired state of a priority level."""

    type: str = ""
    limited: LimitedPriorityLevelConfiguration | None = None
    exempt: ExemptPriorityLevelConfiguration | None = None


class PriorityLevelConfigurationCondition(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A status condition of a priority level."""

    type: str = ""
    status: str = ""
    last_transition_time: datetime | None = None
    reason: str = ""
    message: str = ""


class PriorityLevelConfigurationStatus(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Observed state of a priority level."""

    conditions: tuple[PriorityLevelConfigurationCondition, ...] = ()


class PriorityLevelConfiguration(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A priority level in API Priority and Fairness (APF): a share of the API server's concurrency, and how excess requests are handled."""

    resource: ClassVar[Resource] = Resource(
        "flowcontrol.apiserver.k8s.io", "v1", "PriorityLevelConfiguration", "prioritylevelconfigurations", False
    )
    api_version: str = field(default_factory=lambda: "flowcontrol.apiserver.k8s.io/v1")
    kind: str = field(default_factory=lambda: "PriorityLevelConfiguration")
    metadata: ObjectMeta = ObjectMeta()
    spec: PriorityLevelConfigurationSpec = PriorityLevelConfigurationSpec()
    status: PriorityLevelConfigurationStatus = PriorityLevelConfigurationStatus()


class PriorityLevelConfigurationList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of PriorityLevelConfiguration objects."""

    api_version: str = field(default_factory=lambda: "flowcontrol.apiserver.k8s.io/v1")
    kind: str = field(default_factory=lambda: "PriorityLevelConfigurationList")
    metadata: ListMeta = ListMeta()
    items: tuple[PriorityLevelConfiguration, ...] = ()
