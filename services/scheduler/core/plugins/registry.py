"""The scheduler plugins and profiles; kube-scheduler's defaults unless configured otherwise.

Source: Kubernetes pkg/scheduler/apis/config/v1/default_plugins.go.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from pybernetes.machinery.releases import DEFAULT, Release

from ..cluster import Cluster
from ..framework import DEFAULT_NAME, Profile
from ..settings import arguments as args
from ..settings.configuration import ProfileSettings
from ..settings.plugins import PluginRef, enabled_at, json_name, multi_point_plugins
from .balanced_allocation import BalancedAllocation
from .dynamic_resources import DynamicResources
from .image_locality import ImageLocality
from .inter_pod_affinity import InterPodAffinity
from .node_affinity import NodeAffinity
from .node_declared_features import NodeDeclaredFeatures
from .node_name import NodeName
from .node_ports import NodePorts
from .node_resources import NodeResourcesFit
from .node_unschedulable import NodeUnschedulable
from .node_volume_limits import NodeVolumeLimits
from .out_of_tree import OutOfTreePlugin
from .pod_topology_spread import PodTopologySpread
from .scheduling_gates import SchedulingGates
from .taint_toleration import TaintToleration
from .volume_binding import VolumeBinding
from .volume_restrictions import VolumeRestrictions
from .volume_zone import VolumeZone

DEFAULTS: Final = tuple(
    PluginRef(name, weight)
    for name, weight in (
        ("SchedulingGates", 0),
        ("PrioritySort", 0),
        ("NodeUnschedulable", 0),
        ("NodeName", 0),
        ("TaintToleration", 3),
        ("NodeAffinity", 2),
        ("NodePorts", 0),
        ("NodeResourcesFit", 1),
        ("VolumeRestrictions", 0),
        ("NodeVolumeLimits", 0),
        ("VolumeBinding", 0),
        ("VolumeZone", 0),
        ("PodTopologySpread", 2),
        ("InterPodAffinity", 2),
        ("DynamicResources", 2),
        ("DefaultPreemption", 0),
        ("NodeResourcesBalancedAllocation", 1),
        ("ImageLocality", 1),
        ("DefaultBinder", 0),
        ("NodeDeclaredFeatures", 0),
    )
)

NOMINATES_WAITING_SINCE: Final = 35
"""The first minor release in which NominatedNodeNameForExpectation is on."""

_FILTERS: Final = "pre_filter filter"
_SCORES: Final = "pre_score score"
POINTS: Final[Mapping[str, str]] = {
    "SchedulingGates": "pre_enqueue",
    "PrioritySort": "queue_sort",
    "NodeUnschedulable": "filter",
    "NodeName": "filter",
    "TaintToleration": f"filter {_SCORES}",
    "NodeAffinity": f"{_FILTERS} {_SCORES}",
    "NodePorts": _FILTERS,
    "NodeResourcesFit": f"{_FILTERS} {_SCORES}",
    "VolumeRestrictions": _FILTERS,
    "NodeVolumeLimits": _FILTERS,
    "VolumeBinding": f"{_FILTERS} {_SCORES} reserve pre_bind",
    "VolumeZone": _FILTERS,
    "PodTopologySpread": f"{_FILTERS} {_SCORES}",
    "InterPodAffinity": f"{_FILTERS} {_SCORES}",
    "DynamicResources": f"pre_enqueue {_FILTERS} post_filter score reserve pre_bind",
    "DefaultPreemption": "pre_enqueue post_filter",
    "NodeResourcesBalancedAllocation": _SCORES,
    "ImageLocality": "score",
    "DefaultBinder": "bind",
    "NodeDeclaredFeatures": _FILTERS,
}
"""The extension points of the in-tree plugins; not all of them need a method here."""

METHODS: Final[Mapping[str, str]] = {
    "pre_enqueue": "preenqueue",
    "pre_filter": "prefilter",
    "filter": "filter",
    "pre_score": "prescore",
    "score": "score",
}
"""The method that a plugin must have for each extension point."""

_REQUIRED: Final = {"queue_sort": "PrioritySort", "bind": "DefaultBinder"}
"""The plugins that cannot be disabled, since no other implements their extension point."""


def default_profile(cluster: Cluster) -> Profile:
    """Return kube-scheduler's default profile."""
    return profile_of(cluster, ProfileSettings())


def profile_of(
    cluster: Cluster,
    settings: ProfileSettings,
    out_of_tree: Mapping[str, OutOfTreePlugin] = {},
    ignored: frozenset[str] = frozenset(),
    release: Release = DEFAULT,
) -> Profile:
    """Build a profile from its settings. Raises ValueError naming the invalid field.

    `out_of_tree` are the user's plugins by name; `ignored` are resources managed by extenders.
    """
    plugins = {**_built_in(cluster, settings, ignored, release), **out_of_tree}

    def implements(name: str, point: str) -> bool:
        if name in POINTS:
            return point in POINTS[name].split()
        return point in METHODS and hasattr(out_of_tree.get(name), METHODS[point])

    _check(settings, out_of_tree, implements)
    multi_point = multi_point_plugins(DEFAULTS, settings.plugins)

    def at(point: str) -> dict[str, int]:
        return enabled_at(point, settings.plugins, multi_point, implements)

    def plugins_at(point: str) -> tuple[Any, ...]:
        enabled = (plugins.get(name) for name in at(point))
        return tuple(each for each in enabled if hasattr(each, METHODS[point]))

    for point, name in _REQUIRED.items():
        if name not in at(point):
            raise ValueError(
                f'plugins.{json_name(point)}: Required value: "{name}" cannot be disabled'
            )
    binding = [at(each) for each in ("filter", "reserve", "pre_bind")]
    binds_volumes = all("VolumeBinding" in each for each in binding)
    return Profile(
        preenqueues=plugins_at("pre_enqueue"),
        prefilters=plugins_at("pre_filter"),
        filters=plugins_at("filter"),
        prescores=plugins_at("pre_score"),
        scores=tuple(
            (plugins[name], weight)
            for name, weight in at("score").items()
            if hasattr(plugins.get(name), METHODS["score"])
            and not (name == VolumeBinding.name and release.disables("StorageCapacityScoring"))
        ),
        name=settings.scheduler_name or DEFAULT_NAME,
        preemption=settings.args_of(args.DefaultPreemptionArgs)
        if "DefaultPreemption" in at("post_filter")
        else None,
        volumes=settings.args_of(args.VolumeBindingArgs) if binds_volumes else None,
        devices=settings.args_of(args.DynamicResourcesArgs)
        if all("DynamicResources" in each for each in binding)
        else None,
        deallocates="DynamicResources" in at("post_filter")
        and not release.disables("DynamicResourceAllocation"),
        nominates_waiting=release.minor >= NOMINATES_WAITING_SINCE,
        release=release,
    )


def _built_in(
    cluster: Cluster, settings: ProfileSettings, ignored: frozenset[str], release: Release
) -> dict[str, Any]:
    """Return the in-tree plugins that are implemented as classes, by name."""
    args_of = settings.args_of
    devices = cluster.devices
    plugins = (
        SchedulingGates(),
        NodeUnschedulable(),
        NodeName(),
        NodePorts(),
        TaintToleration(),
        NodeAffinity(args_of(args.NodeAffinityArgs)),
        NodeResourcesFit(
            args_of(args.NodeResourcesFitArgs), ignored, devices.extended, devices.count
        ),
        VolumeRestrictions(cluster),
        NodeVolumeLimits(cluster.volumes, cluster.attachments),
        VolumeBinding(cluster.volumes, args_of(args.VolumeBindingArgs)),
        VolumeZone(cluster.volumes),
        PodTopologySpread(cluster, args_of(args.PodTopologySpreadArgs)),
        InterPodAffinity(cluster.counts, args_of(args.InterPodAffinityArgs)),
        DynamicResources(devices),
        BalancedAllocation(
            args_of(args.NodeResourcesBalancedAllocationArgs), release, devices.count
        ),
        ImageLocality(cluster.images, release),
        *(() if release.disables(NodeDeclaredFeatures.name) else (NodeDeclaredFeatures(),)),
    )
    return {each.name: each for each in plugins}


def _check(
    settings: ProfileSettings,
    out_of_tree: Mapping[str, OutOfTreePlugin],
    implements: Callable[[str, str], bool],
) -> None:
    """Reject unknown plugins, and plugins enabled at a point that they do not implement."""
    for name, point, path in settings.plugins.named():
        if name not in POINTS and name not in out_of_tree:
            raise ValueError(f'plugins.{path}: Not found: "{name}": there is no such plugin')
        if point != "multi_point" and not implements(name, point):
            detail = f'plugin "{name}" does not implement {json_name(point)}'
            raise ValueError(f'plugins.{path}: Invalid value: "{name}": {detail}')
