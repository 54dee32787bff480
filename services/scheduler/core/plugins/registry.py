"""The scheduler plugins and profiles; kube-scheduler's defaults unless configured otherwise.

Source: Kubernetes pkg/scheduler/apis/config/v1/default_plugins.go.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from ..cluster import Cluster
from ..framework import DEFAULT_SCHEDULER_NAME, Profile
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

DEFAULT_PLUGINS: Final = tuple(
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
"""The default plugins in order, with their score weights. Kubernetes: `getDefaultPlugins`."""

NOMINATES_WAITING_SINCE: Final = 35
"""The first minor release in which the feature gate NominatedNodeNameForExpectation is on."""

_FILTER_POINTS: Final = "pre_filter filter"
_SCORE_POINTS: Final = "pre_score score"
POINTS: Final[Mapping[str, str]] = {
    "SchedulingGates": "pre_enqueue",
    "PrioritySort": "queue_sort",
    "NodeUnschedulable": "filter",
    "NodeName": "filter",
    "TaintToleration": f"filter {_SCORE_POINTS}",
    "NodeAffinity": f"{_FILTER_POINTS} {_SCORE_POINTS}",
    "NodePorts": _FILTER_POINTS,
    "NodeResourcesFit": f"{_FILTER_POINTS} {_SCORE_POINTS}",
    "VolumeRestrictions": _FILTER_POINTS,
    "NodeVolumeLimits": _FILTER_POINTS,
    "VolumeBinding": f"{_FILTER_POINTS} {_SCORE_POINTS} reserve pre_bind",
    "VolumeZone": _FILTER_POINTS,
    "PodTopologySpread": f"{_FILTER_POINTS} {_SCORE_POINTS}",
    "InterPodAffinity": f"{_FILTER_POINTS} {_SCORE_POINTS}",
    "DynamicResources": f"pre_enqueue {_FILTER_POINTS} post_filter score reserve pre_bind",
    "DefaultPreemption": "pre_enqueue post_filter",
    "NodeResourcesBalancedAllocation": _SCORE_POINTS,
    "ImageLocality": "score",
    "DefaultBinder": "bind",
    "NodeDeclaredFeatures": _FILTER_POINTS,
}
"""The extension points of each in-tree plugin as in Kubernetes, separated by spaces.

A configuration may enable a plugin at these points. The plugin is called only at the points in
`METHODS`, and only if it has that method. The other points are built into the scheduler, so
`profile_of` turns them into settings of the `Profile`, such as `preemption`.
"""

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
    extender_resources: frozenset[str] = frozenset(),
) -> Profile:
    """Build a profile from its settings. Raises ValueError naming the invalid field.

    `out_of_tree` are the user's plugins by name. NodeResourcesFit ignores `extender_resources`.

    Kubernetes: `NewFramework`.
    """
    release = cluster.release
    plugins = {**_in_tree_plugins(cluster, settings, extender_resources), **out_of_tree}

    def implements(name: str, point: str) -> bool:
        if name in POINTS:
            return point in POINTS[name].split()
        return point in METHODS and hasattr(out_of_tree.get(name), METHODS[point])

    _validate_enabled_plugins(settings, out_of_tree, implements)
    # `multiPoint` in a configuration enables a plugin at every point that it implements.
    multi_point = multi_point_plugins(DEFAULT_PLUGINS, settings.plugins)

    def weights_at(point: str) -> dict[str, int]:
        """Return the names of the plugins that are enabled at a point, with their weights."""
        return enabled_at(point, settings.plugins, multi_point, implements)

    def plugins_at(point: str) -> tuple[Any, ...]:
        # A plugin without a class, such as DefaultPreemption, is None here, and so is left out.
        enabled = (plugins.get(name) for name in weights_at(point))
        return tuple(plugin for plugin in enabled if hasattr(plugin, METHODS[point]))

    for point, name in _REQUIRED.items():
        if name not in weights_at(point):
            raise ValueError(
                f'plugins.{json_name(point)}: Required value: "{name}" cannot be disabled'
            )
    binding_points = [weights_at(point) for point in ("filter", "reserve", "pre_bind")]
    binds_volumes = all("VolumeBinding" in enabled for enabled in binding_points)
    binds_devices = all("DynamicResources" in enabled for enabled in binding_points)
    post_filters = weights_at("post_filter")
    preempts = "DefaultPreemption" in post_filters
    has_dra = not release.disables("DynamicResourceAllocation")
    return Profile(
        preenqueues=plugins_at("pre_enqueue"),
        prefilters=plugins_at("pre_filter"),
        filters=plugins_at("filter"),
        prescores=plugins_at("pre_score"),
        scores=tuple(
            (plugins[name], weight)
            for name, weight in weights_at("score").items()
            if hasattr(plugins.get(name), METHODS["score"])
            and not (name == VolumeBinding.name and release.disables("StorageCapacityScoring"))
        ),
        name=settings.scheduler_name or DEFAULT_SCHEDULER_NAME,
        preemption=settings.args_of(args.DefaultPreemptionArgs) if preempts else None,
        volumes=settings.args_of(args.VolumeBindingArgs) if binds_volumes else None,
        devices=settings.args_of(args.DynamicResourcesArgs) if binds_devices else None,
        deallocates=has_dra and "DynamicResources" in post_filters,
        nominates_waiting_pods=release.minor >= NOMINATES_WAITING_SINCE,
        release=release,
    )


def _in_tree_plugins(
    cluster: Cluster, settings: ProfileSettings, extender_resources: frozenset[str]
) -> dict[str, Any]:
    """Return the in-tree plugins that are implemented as classes, by name.

    Kubernetes: `NewInTreeRegistry`.
    """
    args_of = settings.args_of
    devices = cluster.devices
    release = cluster.release
    plugins: list[Any] = [
        SchedulingGates(),
        NodeUnschedulable(),
        NodeName(),
        NodePorts(),
        TaintToleration(),
        NodeAffinity(args_of(args.NodeAffinityArgs)),
        NodeResourcesFit(
            args_of(args.NodeResourcesFitArgs), extender_resources, devices.extended, devices.count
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
    ]
    if not release.disables(NodeDeclaredFeatures.name):
        plugins.append(NodeDeclaredFeatures())
    return {plugin.name: plugin for plugin in plugins}


def _validate_enabled_plugins(
    settings: ProfileSettings,
    out_of_tree: Mapping[str, OutOfTreePlugin],
    implements: Callable[[str, str], bool],
) -> None:
    """Reject unknown plugins, and plugins enabled at a point that they do not implement."""
    for name, point, path in settings.plugins.explicitly_enabled():
        if name not in POINTS and name not in out_of_tree:
            raise ValueError(f'plugins.{path}: Not found: "{name}": there is no such plugin')
        if point != "multi_point" and not implements(name, point):
            detail = f'plugin "{name}" does not implement {json_name(point)}'
            raise ValueError(f'plugins.{path}: Invalid value: "{name}": {detail}')
