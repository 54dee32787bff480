"""The autoscaler's copy of the scheduler cache, and the pods that wait for a node."""

import asyncio
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

from msgspec.structs import replace

from pybernetes.api.apps_v1 import DaemonSet
from pybernetes.api.core_v1 import Container, Node, Pod
from pybernetes.api.meta_v1 import ObjectMeta, OwnerReference
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.client.informer import Informers
from pybernetes.machinery.releases import DEFAULT, Release

from .. import settings
from ..config import Config
from ..core.autoscaling.simulation import is_daemon
from ..core.cluster import Cluster
from ..core.disruption_budgets import PdbIndex
from ..core.framework import Change, PodInfo, scheduler_of
from ..follow.devices import follow_devices
from ..follow.nodes import follow_nodes
from ..follow.owners import follow_owners
from ..follow.volumes import follow_attachments, follow_volumes
from ..loop import TERMINAL_PHASES
from ..profiles import profiles_of


class Observed:
    """Follows the cluster as the scheduler does, with the same profiles."""

    def __init__(
        self, informers: Informers, scheduler_config: Path | None, release: Release = DEFAULT
    ) -> None:
        """Subscribe to the informers. Raises ConfigError for an invalid scheduler configuration."""
        self.cluster = cluster = Cluster(release)
        config = Config(config=scheduler_config)
        profiles = profiles_of(config, settings.read(scheduler_config, release), cluster)
        self.profiles = {profile.name: profile for profile in profiles}
        self.pending: dict[str, PodInfo] = {}
        """The pods that wait for a node, by UID, unless a PreEnqueue plugin holds them back."""
        self.terminating: dict[str, datetime] = {}
        """The end of each terminating pod's grace period, by uid."""
        self.pdbs = PdbIndex()
        self.changed = asyncio.Event()
        """Set by every change that may call for a new node."""
        self.nodes = informers.of(Node)
        self._informers = informers
        self._daemon_sets = informers.of(DaemonSet)
        informers.of(Pod).add_handler(self._on_pod)
        informers.of(PodDisruptionBudget).add_handler(self._on_pdb)
        follow_nodes(informers, cluster, self._signal_change)
        follow_volumes(
            informers, cluster.volumes, on_change=lambda _name: None, wake=self._signal_change
        )
        follow_devices(
            informers,
            cluster.devices,
            on_claim_changed=lambda pod: self._on_pod(pod, pod),
            wake=self._signal_change,
        )
        follow_owners(informers, cluster.owners, self._signal_change)
        follow_attachments(informers, cluster.attachments, self._signal_change)

    async def start(self) -> None:
        """Start the informers, and wait until they hold the whole cluster."""
        self._informers.start()
        await self._informers.wait_synced(None)

    def daemon_pods(self, node: Node) -> Iterator[Pod]:
        """Yield a pod of each DaemonSet; the filters decide which of them a new node gets."""
        for daemon_set in self._daemon_sets.list():
            uid = daemon_set.metadata.uid
            template = daemon_set.spec.template
            metadata = ObjectMeta(
                namespace=daemon_set.metadata.namespace,
                uid=f"{uid}/{node.metadata.name}",
                labels=template.metadata.labels,
                owner_references=(OwnerReference(kind="DaemonSet", uid=uid, controller=True),),
            )
            containers = tuple(map(_with_default_requests, template.spec.containers))
            yield Pod(metadata=metadata, spec=replace(template.spec, containers=containers))

    def _on_pod(self, old: Pod | None, new: Pod | None) -> None:
        """Record a pod as gone, bound or pending. `new` is None if it was deleted."""
        uid = (new or old or Pod()).metadata.uid
        self.pending.pop(uid, None)
        self.terminating.pop(uid, None)
        if new is None or new.status.phase in TERMINAL_PHASES:
            self._signal_change(self.cluster.remove_pod(uid))
        elif new.spec.node_name:
            if end := new.metadata.deletion_timestamp:
                self.terminating[uid] = end
            self._signal_change(self.cluster.set_pod(new))
        elif new.metadata.deletion_timestamp is None and not is_daemon(new):
            profile = self.profiles.get(scheduler_of(new))
            if profile is not None and not profile.held_back_by(new):
                self.pending[uid] = PodInfo.of(new)
                self.changed.set()

    def _on_pdb(self, old: PodDisruptionBudget | None, new: PodDisruptionBudget | None) -> None:
        if new is not None:
            self.pdbs[f"{new.metadata.namespace}/{new.metadata.name}"] = new
        elif old is not None:
            del self.pdbs[f"{old.metadata.namespace}/{old.metadata.name}"]

    def _signal_change(self, changes: frozenset[Change], *, claim: str = "") -> None:
        """Set `changed` if the cluster has changed while pods are pending.

        `claim` is unused, but belongs to the signature of the scheduler's callback.
        """
        if changes and self.pending:
            self.changed.set()


def _with_default_requests(container: Container) -> Container:
    """Default requests to limits, as the API server does in pods but not in templates."""
    resources = container.resources
    requests = {**resources.limits, **resources.requests}
    return replace(container, resources=replace(resources, requests=requests))
