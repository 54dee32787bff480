"""The configuration file of simulated nodes and their pods' behaviour. Pure."""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from pybernetes.machinery import names, quantity

from ..node.registration import taints
from .addresses import NODES_MAX, PODS_MAX
from .behaviour import Rule, Seconds, convert, format_error

DEFAULT_CAPACITY: Final = {
    "cpu": "8",
    "memory": "32Gi",
    "ephemeral-storage": "100Gi",
    "pods": "110",
}
LEASE_MIN_S: Final = 10
"""The least value of `Settings.silence`."""


class Group(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A group of identical nodes."""

    name: str = "simulated"
    """The prefix of the node names."""
    count: int | None = None
    """The number of nodes; None takes the count from the command line."""
    min: int = 0
    max: int | None = None
    """If set, the group starts with `min` nodes, and the node autoscaler adds up to this many."""
    capacity: Mapping[str, str | int | float] = {}
    zones: tuple[str, ...] = ("zone-a", "zone-b", "zone-c")
    """The zones to spread the nodes over."""
    labels: Mapping[str, str | bool | int | None] = {}
    taints: tuple[str, ...] = ()
    """The nodes' taints, in the form `key=value:effect`."""

    def __post_init__(self) -> None:
        if name_errors := names.dns1123_subdomain_errors(self.name):
            raise ValueError(f"name: Invalid value: {self.name!r}: {'; '.join(name_errors)}")
        if self.count is not None and not 0 <= self.count <= NODES_MAX:
            raise ValueError(f"count: Invalid value: {self.count}: must be 0 to {NODES_MAX}")
        if self.max is None and self.min:
            raise ValueError("max: Required value: a group with `min` needs it")
        if self.max is not None and self.count is not None:
            raise ValueError("count: Forbidden: a group with `max` starts with `min` nodes")
        if self.max is not None and not 0 <= self.min <= self.max:
            raise ValueError(f"min: Invalid value: {self.min}: must be 0 to `max` ({self.max})")
        if self.max is not None and self.name == "node":
            raise ValueError('name: Invalid value: "node": the group of the real nodes has it')
        for key, value in self.node_labels.items():
            if errors := (*names.qualified_name_errors(key), *names.label_value_errors(value)):
                raise ValueError(f"labels: Invalid value: {key}={value}: {'; '.join(errors)}")
        for name, amount in self.capacity.items():
            try:
                quantity.parse(amount)
            except ValueError as error:
                raise ValueError(f"capacity.{name}: Invalid value: {amount!r}: {error}") from error
        if quantity.value(self.full_capacity["pods"]) > PODS_MAX:
            raise ValueError(f"capacity.pods: must be {PODS_MAX} or less: a node has a /24")
        taints(self.taints, "taints")  # parsed only for its errors

    @property
    def node_labels(self) -> dict[str, str]:
        """The labels as text; YAML gives other types to values that are not quoted."""
        return {key: _label_text(value) for key, value in self.labels.items()}

    @property
    def full_capacity(self) -> dict[str, str]:
        """The capacity of each node, including defaults."""
        return {**DEFAULT_CAPACITY, **{name: str(amount) for name, amount in self.capacity.items()}}


class Settings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The contents of the configuration file."""

    nodes: tuple[Group, ...] = ()
    pods: tuple[Rule, ...] = ()
    silence: Seconds = Seconds((3600, 3600))
    """The time without a heartbeat until a node is NotReady. Nodes send three heartbeats in it.

    `Seconds` is a range (least, most), but here both of its ends must be equal.
    """

    @property
    def silence_s(self) -> int:
        return int(self.silence[0])

    @property
    def is_autoscaled(self) -> bool:
        return any(group.max is not None for group in self.nodes)

    def group(self, name: str) -> Group | None:
        return next((group for group in self.nodes if group.name == name), None)


def settings_of(tree: Any, count: int | None) -> Settings:
    """Parse the file; `count` is the command line's number of nodes. Raises ValueError."""
    try:
        settings = msgspec.convert(_without_empty_fields(tree or {}), Settings, dec_hook=convert)
    except msgspec.ValidationError as error:
        raise ValueError(format_error(error)) from error
    if settings.silence_s < LEASE_MIN_S or settings.silence.is_range:
        raise ValueError(f"silence: must be a single value, {LEASE_MIN_S}s or more")
    groups = _with_count(settings.nodes, count)
    if len({group.name for group in groups}) < len(groups):
        raise ValueError("nodes: group names must be unique")
    if sum(group.max or group.count or 0 for group in groups) > NODES_MAX:
        raise ValueError(f"nodes: the total count must be {NODES_MAX} or less")
    return msgspec.structs.replace(settings, nodes=groups)


def _label_text(value: str | bool | int | None) -> str:
    if isinstance(value, str):
        return value
    return "" if value is None else str(value).lower()


def _without_empty_fields(tree: Any) -> Any:
    """Drop the null fields, so that they get their defaults.

    Nulls in maps, such as labels, stay.
    """
    if not isinstance(tree, dict):
        return tree
    return {
        key: [*map(_without_empty_fields, value)] if isinstance(value, list) else value
        for key, value in tree.items()
        if value is not None
    }


def _with_count(groups: tuple[Group, ...], count: int | None) -> tuple[Group, ...]:
    """Assign `count` to the group that has no count, or else to a new group."""
    uncounted = [index for index, group in enumerate(groups) if _is_uncounted(group)]
    if len(uncounted) > 1:
        raise ValueError(f"nodes[{uncounted[1]}].count: Required value: only one group may omit it")
    if uncounted and count is None:
        raise ValueError(f"nodes[{uncounted[0]}].count: Required value, or --simulated-nodes")
    if not uncounted:
        return (*groups, Group(count=count)) if count else groups
    return tuple(
        msgspec.structs.replace(group, count=count) if _is_uncounted(group) else group
        for group in groups
    )


def _is_uncounted(group: Group) -> bool:
    return group.count is None and group.max is None
