"""Finds a plugin's "form": its version for large clusters, which handles all nodes at once.

A form must give the same results as its plugin.
"""

from collections.abc import Callable
from typing import Any, Final, Protocol

from ..framework import PodInfo
from ..plugins.balanced_allocation import BalancedAllocation
from ..plugins.dynamic_resources import DynamicResources
from ..plugins.image_locality import ImageLocality
from ..plugins.inter_pod_affinity import InterPodAffinity
from ..plugins.node_affinity import NodeAffinity
from ..plugins.node_name import NodeName
from ..plugins.node_resources import NodeResourcesFit
from ..plugins.pod_topology_spread import PodTopologySpread
from ..plugins.volume_binding import VolumeBinding
from .affinity import InterPodAffinityForm
from .devices import DynamicResourcesForm
from .images import ImageLocalityForm
from .kinds import GroupedForm
from .nodes import NodeAffinityForm, NodeNameForm
from .resources import BalancedForm, FitForm
from .results import FilterResults
from .spread import PodTopologySpreadForm
from .table import Ints, Scores, Table
from .volumes import VolumeBindingForm


class ArrayFilter(Protocol):
    """A filter that handles all nodes at once.

    A form may have the attribute `is_rechecked_per_node = True`. It says that the per-node plugin
    may give further reasons for nodes that the form has already rejected.
    """

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Record the nodes that cannot run the pod in `filtered`.

        Return False if the per-node plugin must still be called for each remaining node.
        """
        ...


class ArrayScore(Protocol):
    """A score plugin that handles all feasible nodes at once.

    A form may have the attribute `scores_per_node = True`. It says that the form is too slow to
    rank all nodes, so a sample of the nodes must be chosen first.
    """

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Return the normalised scores of the given rows."""
        ...


type ArrayForm = ArrayFilter | ArrayScore
"""A plugin that both filters and scores has one form for both."""

_FORMS: Final[dict[type, Callable[[Any], ArrayForm]]] = {
    BalancedAllocation: BalancedForm,
    DynamicResources: DynamicResourcesForm,
    ImageLocality: ImageLocalityForm,
    InterPodAffinity: InterPodAffinityForm,
    NodeAffinity: lambda plugin: NodeAffinityForm(plugin.added),
    NodeName: lambda _: NodeNameForm(),
    NodeResourcesFit: lambda plugin: FitForm(plugin, plugin.strategy),
    PodTopologySpread: PodTopologySpreadForm,
    VolumeBinding: VolumeBindingForm,
}
"""For each plugin class, the function that makes the form from an instance of the plugin."""


def form_of(plugin: Any) -> ArrayForm | None:
    """Return the vectorised form of a plugin; None if it must be called node by node."""
    if make := _FORMS.get(type(plugin)):
        return make(plugin)
    return GroupedForm(plugin) if hasattr(plugin, "pod_key") else None
