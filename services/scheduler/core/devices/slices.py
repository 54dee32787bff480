"""A pool's ResourceSlices: the devices that match a request, and the nodes that can use them.

If a selector fails for a device, a `SelectorError` takes the place of that device in the results.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from pybernetes.api.core_v1 import NodeSelector
from pybernetes.api.resource_v1 import Device, DeviceTaintRule, ResourceSlice, ResourceSliceSpec
from pybernetes.machinery.releases import Release
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.device_taints import DeviceId, taints_of

from ..framework import NodeInfo
from ..selectors import matches
from .requests import Selectors
from .usage import Usage

SELECTORS_MAX = 64
"""Maximum number of selector sets whose results a slice caches."""
_OPTIONAL_HINT = (
    ". consider using CEL optional chaining (.? followed by orValue())"
    " or guarding the check with has() for optional fields"
)

NodeSelection = tuple[str | None, bool | None, NodeSelector | None]
"""The nodeName, allNodes and nodeSelector of a slice or device."""


@dataclass(frozen=True, slots=True, eq=False)
class Candidate:
    """A device that can be allocated."""

    id: DeviceId
    """The names of the driver, the pool and the device."""
    device: Device
    spec: ResourceSliceSpec

    @property
    def node_selection(self) -> NodeSelection:
        """The nodes that can access the device."""
        source = self.device if self.spec.per_device_node_selection else self.spec
        return source.node_name, source.all_nodes, source.node_selector


@dataclass(frozen=True, slots=True)
class SelectorError:
    """A selector that failed to evaluate for a device."""

    candidate: Candidate
    is_of_class: bool
    """Whether the selector is the DeviceClass's rather than the ResourceClaim's."""
    index: int
    error: str
    is_runtime_error: bool = False

    def text(self, release: Release) -> str:
        """Return the message, which names the device from 1.37 on."""
        is_before_1_37 = release.predates("1.37")
        if is_before_1_37 or not self.is_runtime_error:
            return f"selector #{self.index}: {self.error}"
        # "no such key:" is cel-go's wording for a missing map entry or field.
        hint = _OPTIONAL_HINT if "no such key:" in self.error else ""
        return f"selector #{self.index} on device {'/'.join(self.candidate.id)}: {self.error}{hint}"


class Slice:
    """A ResourceSlice, with cached selector results."""

    def __init__(self, resource_slice: ResourceSlice) -> None:
        self.name = resource_slice.metadata.name
        self.spec = spec = resource_slice.spec
        pool = (spec.driver, spec.pool.name)
        self.candidates = [Candidate((*pool, device.name), device, spec) for device in spec.devices]
        self._selected: dict[Selectors, Sequence[Candidate | SelectorError]] = {}

    @property
    def node_selection(self) -> NodeSelection | None:
        """The nodes that can access all its devices; None with perDeviceNodeSelection."""
        spec = self.spec
        if spec.per_device_node_selection:
            return None
        return spec.node_name, spec.all_nodes, spec.node_selector

    def selected(self, selectors: Selectors) -> Sequence[Candidate | SelectorError]:
        """Return the devices that match all selectors, and an error for each failed evaluation."""
        if not any(selectors):
            return self.candidates
        if selectors not in self._selected:
            if len(self._selected) >= SELECTORS_MAX:
                self._selected.clear()
            self._selected[selectors] = [*_select(self.candidates, selectors)]
        return self._selected[selectors]


class SliceGroup:
    """Consecutive slices of one pool that have the same node selection.

    `node_selection` is None if each device has its own. Callers check `reaches(node)` first:
    `selected` and `free` do not test the shared selection again.
    """

    def __init__(self, node_selection: NodeSelection | None, slices: Sequence[Slice]) -> None:
        self._node_selection = node_selection
        self._slices = slices
        self._free: dict[Selectors, Sequence[Candidate | SelectorError]] = {}

    def invalidate_usage(self) -> None:
        """Invalidate the cached free devices after an allocation changed."""
        self._free.clear()

    def reaches(self, node: NodeInfo) -> bool:
        """Whether a node can access any of the devices."""
        if self._node_selection is not None:
            return _includes_node(self._node_selection, node)
        return any(
            _includes_node(candidate.node_selection, node)
            for resource_slice in self._slices
            for candidate in resource_slice.candidates
        )

    def selected(self, selectors: Selectors, node: NodeInfo) -> Sequence[Candidate | SelectorError]:
        """Return the matching devices on a node, whether or not they are allocated."""
        return self._accessible_from(
            node,
            [
                candidate
                for resource_slice in self._slices
                for candidate in resource_slice.selected(selectors)
            ],
        )

    def free(
        self, selectors: Selectors, node: NodeInfo, usage: Usage
    ) -> Sequence[Candidate | SelectorError]:
        """Return the matching devices on a node that are not allocated exclusively."""
        if selectors not in self._free:
            self._free[selectors] = [
                candidate
                for resource_slice in self._slices
                for candidate in resource_slice.selected(selectors)
                if not usage.is_exclusive(_candidate_of(candidate).id)
            ]
        return self._accessible_from(node, self._free[selectors])

    def _accessible_from(
        self, node: NodeInfo, candidates: Sequence[Candidate | SelectorError]
    ) -> Sequence[Candidate | SelectorError]:
        """Keep the devices that a node can access, if each has its own node selection."""
        if self._node_selection is not None:
            return candidates
        return [
            candidate
            for candidate in candidates
            if _includes_node(_candidate_of(candidate).node_selection, node)
        ]


def with_rule_taints(
    resource_slice: ResourceSlice, rules: Sequence[DeviceTaintRule]
) -> ResourceSlice:
    """Return a slice whose devices also have the taints of the rules that select them."""
    if not rules:
        return resource_slice
    spec = resource_slice.spec
    devices = tuple(
        replace(
            device,
            taints=taints_of((spec.driver, spec.pool.name, device.name), device.taints, rules),
        )
        for device in spec.devices
    )
    return replace(resource_slice, spec=replace(spec, devices=devices))


def _includes_node(node_selection: NodeSelection, node: NodeInfo) -> bool:
    """Whether a node selection includes a node."""
    name, is_everywhere, selector = node_selection
    if name:
        return name == node.name
    if is_everywhere or selector is None:
        return bool(is_everywhere)
    return any(matches(term, node) for term in selector.node_selector_terms)


def _candidate_of(result: Candidate | SelectorError) -> Candidate:
    return result if isinstance(result, Candidate) else result.candidate


def _select(
    candidates: Sequence[Candidate], selectors: Selectors
) -> Iterator[Candidate | SelectorError]:
    for candidate in candidates:
        result = _evaluate(candidate, selectors)
        if isinstance(result, SelectorError):
            yield result
        elif result:
            yield candidate


def _evaluate(candidate: Candidate, selectors: Selectors) -> bool | SelectorError:
    """Return whether a device matches the class's selectors and then the request's.

    Kubernetes: `selectorsMatch`.
    """
    from pybernetes.cel import device_selectors as cel  # imported lazily
    from pybernetes.cel.errors import CompileError, CostExceeded, EvaluationError

    driver, _, _ = candidate.id
    device = None  # the CEL variable `device`, built for the first expression
    for is_of_class, expressions in zip((True, False), selectors, strict=True):
        for index, expression in enumerate(expressions):
            try:
                device = device or cel.device_variable(driver, candidate.device)
                if not cel.selects(expression, device):
                    return False
            except CompileError as error:
                return SelectorError(candidate, is_of_class, index, f"CEL compile error: {error}")
            except (EvaluationError, CostExceeded) as error:
                text = f"CEL runtime error: {error}"
                return SelectorError(candidate, is_of_class, index, text, is_runtime_error=True)
    return True
