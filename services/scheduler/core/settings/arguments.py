"""Arguments of the built-in plugins, with Kubernetes' defaults and rules.

Source: Kubernetes staging/src/k8s.io/kube-scheduler/config/v1/types_pluginargs.go,
pkg/scheduler/apis/config/validation/validation_pluginargs.go.
"""

import re
from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Final, Literal

import msgspec

from pybernetes.api.core_v1 import NodeAffinity, NodeSelectorTerm, TopologySpreadConstraint
from pybernetes.machinery import durations, names
from pybernetes.rules.pod_resources import CPU, MEMORY
from pybernetes.schema.validate import duplicate, not_supported, required

from .part import FieldErrors, Part, forbidden, invalid, within

ACTIONS: Final = ("DoNotSchedule", "ScheduleAnyway")
"""The values of a topology spread constraint's `whenUnsatisfiable`."""
OPERATORS: Final = ("In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt")
WEIGHT_MAX: Final = 100


class Arguments(Part, frozen=True, kw_only=True):
    """The `pluginConfig` args of one plugin."""

    api_version: str = ""
    kind: str = ""


class ResourceWeight(Part, frozen=True):
    """A resource and its weight in scoring."""

    name: str
    weight: int = 1
    """The resource's weight; 0 is treated as 1."""

    def __post_init__(self) -> None:
        if not self.weight:
            msgspec.structs.force_setattr(self, "weight", 1)


class Point(Part, frozen=True):
    """A score for a utilization percentage; values between points are interpolated."""

    utilization: int
    score: int


class Ratio(Part, frozen=True):
    """How nodes are scored by their utilization."""

    shape: tuple[Point, ...] = ()

    def validate(self, path: str) -> FieldErrors:
        path = f"{path}.shape"
        if not self.shape:
            yield required(path)
        utilizations = [point.utilization for point in self.shape]
        for index, (before, utilization) in enumerate(pairwise(utilizations), 1):
            if before >= utilization:
                detail = "values must be sorted in increasing order"
                yield invalid(f"{path}[{index}].utilization", utilization, detail)
                break
        for index, point in enumerate(self.shape):
            yield from within(f"{path}[{index}].utilization", point.utilization, 0, 100)
            yield from within(f"{path}[{index}].score", point.score, 0, 10)


DEFAULT_RESOURCES: Final = (ResourceWeight(CPU), ResourceWeight(MEMORY))


class ScoringStrategy(Part, frozen=True):
    """LeastAllocated, MostAllocated or RequestedToCapacityRatio, with the resource weights."""

    type: str = ""
    resources: tuple[ResourceWeight, ...] = DEFAULT_RESOURCES
    requested_to_capacity_ratio: Ratio | None = None

    def __post_init__(self) -> None:
        if not self.resources:
            msgspec.structs.force_setattr(self, "resources", DEFAULT_RESOURCES)

    def validate(self, path: str) -> FieldErrors:
        by_ratio = "RequestedToCapacityRatio"
        supported = ("LeastAllocated", "MostAllocated", by_ratio)
        if self.type not in supported:
            yield not_supported(f"{path}.type", self.type, supported)
        for index, resource in enumerate(self.resources):
            yield from within(f"{path}.resources[{index}].weight", resource.weight, 1, WEIGHT_MAX)
        ratio = self.requested_to_capacity_ratio
        path = f"{path}.requestedToCapacityRatio"
        if ratio is None:
            if self.type == by_ratio:
                yield required(path)
        elif self.type == by_ratio:
            yield from ratio.validate(path)
        else:
            yield forbidden(path, f"must be nil when type is not {by_ratio}")


class NodeResourcesFitArgs(Arguments, frozen=True):
    """The scoring strategy, and the resources that the filter ignores."""

    ignored_resources: tuple[str, ...] = ()
    ignored_resource_groups: tuple[str, ...] = ()
    """Resource name prefixes, up to the slash."""
    scoring_strategy: ScoringStrategy = ScoringStrategy("LeastAllocated")

    def validate(self, path: str) -> FieldErrors:
        for index, name in enumerate(self.ignored_resources):
            for detail in names.qualified_name_errors(name):
                yield invalid(f"{path}.ignoredResources[{index}]", name, detail)
        for index, group in enumerate(self.ignored_resource_groups):
            if "/" in group:
                detail = "resource group name can't contain '/'"
                yield invalid(f"{path}.ignoredResourceGroups[{index}]", group, detail)
            for detail in names.qualified_name_errors(group):
                yield invalid(f"{path}.ignoredResourceGroups[{index}]", group, detail)
        yield from self.scoring_strategy.validate(f"{path}.scoringStrategy")


class NodeResourcesBalancedAllocationArgs(Arguments, frozen=True):
    """The resources whose utilization is balanced."""

    resources: tuple[ResourceWeight, ...] = DEFAULT_RESOURCES

    def __post_init__(self) -> None:
        if not self.resources:
            msgspec.structs.force_setattr(self, "resources", DEFAULT_RESOURCES)

    def validate(self, path: str) -> FieldErrors:
        seen = set()
        for index, resource in enumerate(self.resources):
            if resource.name in seen:
                yield duplicate(f"{path}.resources[{index}].name", resource.name)
            seen.add(resource.name)
            if resource.weight != 1:
                yield invalid(f"{path}.resources[{index}].weight", resource.weight, "must be 1")


class InterPodAffinityArgs(Arguments, frozen=True):
    """How the affinity terms of existing pods affect the scores of incoming pods."""

    hard_pod_affinity_weight: int = 1
    ignore_preferred_terms_of_existing_pods: bool = False
    """Applies only to incoming pods without preferred terms of their own."""

    def validate(self, path: str) -> FieldErrors:
        weight = self.hard_pod_affinity_weight
        yield from within(f"{path}.hardPodAffinityWeight", weight, 0, WEIGHT_MAX)


class NodeAffinityArgs(Arguments, frozen=True):
    """A node affinity that is added to every pod."""

    added_affinity: NodeAffinity | None = None

    def validate(self, path: str) -> FieldErrors:
        if self.added_affinity is None:
            return
        suffix = "DuringSchedulingIgnoredDuringExecution"
        required_terms = self.added_affinity.required_during_scheduling_ignored_during_execution
        path = f"{path}.addedAffinity"
        if required_terms is not None:
            terms_path = f"{path}.required{suffix}.nodeSelectorTerms"
            for index, term in enumerate(required_terms.node_selector_terms):
                yield from _term_errors(f"{terms_path}[{index}]", term)
        preferred = self.added_affinity.preferred_during_scheduling_ignored_during_execution
        for index, weighted in enumerate(preferred):
            yield from _term_errors(
                f"{path}.preferred{suffix}[{index}].preference", weighted.preference
            )


def _term_errors(path: str, term: NodeSelectorTerm) -> FieldErrors:
    for index, requirement in enumerate(term.match_expressions):
        item_path = f"{path}.matchExpressions[{index}]"
        for detail in names.qualified_name_errors(requirement.key):
            yield invalid(f"{item_path}.key", requirement.key, detail)
        if requirement.operator not in OPERATORS:
            yield not_supported(f"{item_path}.operator", requirement.operator, OPERATORS)
        elif requirement.operator in ("In", "NotIn") and not requirement.values:
            yield required(f"{item_path}.values")
        elif requirement.operator in ("Exists", "DoesNotExist") and requirement.values:
            yield forbidden(f"{item_path}.values", "may not be specified when operator is 'Exists'")
        elif requirement.operator in ("Gt", "Lt") and not _is_one_integer(requirement.values):
            yield invalid(f"{item_path}.values", list(requirement.values), "must be one integer")
    for index, requirement in enumerate(term.match_fields):
        if requirement.key != "metadata.name":
            yield not_supported(
                f"{path}.matchFields[{index}].key", requirement.key, ("metadata.name",)
            )


def _is_one_integer(values: Sequence[str]) -> bool:
    return len(values) == 1 and re.fullmatch(r"[+-]?\d+", values[0]) is not None


class PodTopologySpreadArgs(Arguments, frozen=True):
    """The default constraints for pods that have none."""

    default_constraints: tuple[TopologySpreadConstraint, ...] = ()
    defaulting_type: Literal["System", "List"] = "System"

    def validate(self, path: str) -> FieldErrors:
        if self.default_constraints and self.defaulting_type != "List":
            detail = "when .defaultConstraints are not empty"
            yield invalid(f"{path}.defaultingType", self.defaulting_type, detail)
        seen = set()
        for index, constraint in enumerate(self.default_constraints):
            item_path = f"{path}.defaultConstraints[{index}]"
            if constraint.max_skew <= 0:
                yield invalid(
                    f"{item_path}.maxSkew", constraint.max_skew, "not in valid range (0, inf)"
                )
            if not constraint.topology_key:
                yield required(f"{item_path}.topologyKey")
            else:
                for detail in names.qualified_name_errors(constraint.topology_key):
                    yield invalid(f"{item_path}.topologyKey", constraint.topology_key, detail)
            if not constraint.when_unsatisfiable:
                yield required(f"{item_path}.whenUnsatisfiable")
            elif constraint.when_unsatisfiable not in ACTIONS:
                yield not_supported(
                    f"{item_path}.whenUnsatisfiable", constraint.when_unsatisfiable, ACTIONS
                )
            if constraint.label_selector is not None:
                detail = "constraint must not define a selector, as they deduced for each pod"
                yield forbidden(f"{item_path}.labelSelector", detail)
            key = constraint.topology_key, constraint.when_unsatisfiable
            if key in seen:
                yield duplicate(item_path, "{" + ", ".join(key) + "}")
            seen.add(key)


class DefaultPreemptionArgs(Arguments, frozen=True):
    """How many preemption candidates are collected before the best is chosen."""

    min_candidate_nodes_percentage: int = 10
    min_candidate_nodes_absolute: int = 100

    def validate(self, path: str) -> FieldErrors:
        percentage = self.min_candidate_nodes_percentage
        count = self.min_candidate_nodes_absolute
        yield from within(f"{path}.minCandidateNodesPercentage", percentage, 0, 100)
        if count < 0:
            detail = "not in valid range [0, inf)"
            yield invalid(f"{path}.minCandidateNodesAbsolute", count, detail)
        if percentage == count == 0:
            detail = "cannot be zero at the same time as minCandidateNodesAbsolute"
            yield invalid(f"{path}.minCandidateNodesPercentage", percentage, detail)

    def candidates(self, nodes: int) -> int:
        """Return the number of candidates to collect among `nodes` nodes.

        Kubernetes: `calculateNumCandidates`.
        """
        share = nodes * self.min_candidate_nodes_percentage // 100
        return max(share, self.min_candidate_nodes_absolute)


class VolumeBindingArgs(Arguments, frozen=True):
    """How long a pod waits for its volumes before another node is tried, and how nodes score."""

    bind_timeout_seconds: int = 600
    shape: tuple[Point, ...] | None = None

    def validate(self, path: str) -> FieldErrors:
        if self.bind_timeout_seconds < 0:
            detail = "invalid BindTimeoutSeconds, should not be a negative value"
            yield invalid(f"{path}.bindTimeoutSeconds", self.bind_timeout_seconds, detail)
        if self.shape:
            yield from Ratio(self.shape).validate(path)


class DynamicResourcesArgs(Arguments, frozen=True):
    """The timeouts for allocating devices on one node, and for their binding conditions."""

    filter_timeout: str = "10s"
    binding_timeout: str = "600s"

    @property
    def binding_timeout_s(self) -> float:
        """The timeout for device binding conditions."""
        return durations.parse(self.binding_timeout) / 1e9

    def validate(self, path: str) -> FieldErrors:
        for key, text, min_ns, detail in (
            ("filterTimeout", self.filter_timeout, 0, "must be zero or positive"),
            ("bindingTimeout", self.binding_timeout, 10**9, "must be at least 1 second"),
        ):
            try:
                if durations.parse(text) < min_ns:
                    yield invalid(f"{path}.{key}", text, detail)
            except ValueError as error:
                yield invalid(f"{path}.{key}", text, str(error))


ARGUMENTS: Final[Mapping[str, type[Arguments]]] = {
    type_.__name__.removesuffix("Args"): type_
    for type_ in (
        DefaultPreemptionArgs,
        DynamicResourcesArgs,
        InterPodAffinityArgs,
        NodeAffinityArgs,
        NodeResourcesBalancedAllocationArgs,
        NodeResourcesFitArgs,
        PodTopologySpreadArgs,
        VolumeBindingArgs,
    )
}
"""The argument types by plugin name."""
