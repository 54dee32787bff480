# Generated from protos/kube by tools/genkube.py. Do not edit.
"""The kinds of scheduling.k8s.io/v1alpha3."""


from msgspec import Struct

from ._names import json_name


class TopologyConstraint(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Keeps the pods of a group in one topology domain."""

    key: str = ""


class WorkloadPodGroupAllDisruptionMode(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The pods are only disrupted together."""



class WorkloadPodGroupBasicSchedulingPolicy(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Each pod is scheduled by itself."""



class WorkloadPodGroupSingleDisruptionMode(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Each pod can be disrupted by itself."""



class WorkloadPodGroupDisruptionMode(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """How the pods of a group can be disrupted. Exactly one field is set."""

    single: WorkloadPodGroupSingleDisruptionMode | None = None
    all: WorkloadPodGroupAllDisruptionMode | None = None


class WorkloadPodGroupGangSchedulingPolicy(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The pods are scheduled together, or not at all."""

    min_count: int | None = None


class WorkloadPodGroupResourceClaim(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A ResourceClaim that the pods of a group share."""

    name: str = ""
    resource_claim_name: str | None = None
    resource_claim_template_name: str | None = None


class WorkloadPodGroupSchedulingConstraints(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Restricts where the pods of a group run."""

    topology: tuple[TopologyConstraint, ...] = ()


class WorkloadPodGroupSchedulingPolicy(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """How the pods of a group are scheduled. Exactly one field is set."""

    basic: WorkloadPodGroupBasicSchedulingPolicy | None = None
    gang: WorkloadPodGroupGangSchedulingPolicy | None = None
