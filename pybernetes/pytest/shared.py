"""The clusters that tests share: the default one, and one for each use of `full` and `strict`."""

from collections.abc import Mapping
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from pybernetes.cluster import data_dirs
from pybernetes.cluster.settings import DEFAULTS, HOST, ISOLATED

from .clusters import Clusters
from .marker import require_settings
from .summary import Summary

if TYPE_CHECKING:
    from .pyb import Cluster

UNKNOWN_SETTINGS = "Cannot tell whether the cluster of --pyb-kubeconfig has the markers' settings."


class SharedClusters:
    """Starts each shared cluster on first use. The factory stops it.

    The kubeconfig of a cluster that stays up is added to `kept_kubeconfigs`.
    """

    def __init__(
        self,
        factory: Clusters,
        config: pytest.Config,
        *,
        version: str,
        summary: Summary,
        kept_kubeconfigs: list[str],
    ) -> None:
        self._factory = factory
        self._config = config
        self._version = version
        self._summary = summary
        self._kept_kubeconfigs = kept_kubeconfigs
        self._by_name: dict[str, Cluster] = {}

    def with_settings(self, settings: Mapping[str, Any]) -> "Cluster":
        """Return the cluster for a marker's `images` and `strict`. Raises pytest.UsageError."""
        if self._config.getoption("--pyb-kubeconfig"):
            self._require_in_existing(settings)
            return self._existing
        images = settings.get("images", DEFAULTS.images)
        strict = settings.get("strict", DEFAULTS.strict)
        name = self._name_of(images=images, strict=strict)
        if name not in self._by_name:
            self._by_name[name] = self._start(name, images=images, strict=strict)
        return self._by_name[name]

    @cached_property
    def _existing(self) -> "Cluster":
        kubeconfig = Path(self._config.getoption("--pyb-kubeconfig"))
        return self._factory.existing(kubeconfig.expanduser().absolute())

    def _require_in_existing(self, settings: Mapping[str, Any]) -> None:
        cluster = self._existing
        spec = data_dirs.mirrored(cluster.kubeconfig.parent) if cluster.container else cluster.spec
        if self._config.getoption("--pyb-strict"):
            settings = {"strict": True, **settings}
        if spec is not None:
            require_settings(spec, settings, whose="the cluster of --pyb-kubeconfig")
        elif settings:
            self._summary.add_notes([UNKNOWN_SETTINGS])

    def _name_of(self, *, images: str, strict: bool) -> str:
        """Return the name by which the next run finds a kept cluster, such as `pytest-1-34-gw0`."""
        parts = (
            "pytest",
            "" if images == DEFAULTS.images else "host",
            "" if strict else "no-strict",
            self._version.replace(".", "-"),
            getattr(self._config, "workerinput", {}).get("workerid", ""),
        )
        return "-".join(filter(None, parts))

    def _start(self, name: str, *, images: str, strict: bool) -> "Cluster":
        is_kept = self._config.getoption("--pyb-keep")
        default_network = ISOLATED if images == DEFAULTS.images else HOST
        cluster = self._factory.in_processes(
            images=images,
            strict=strict,
            rootless_network=self._config.getoption("--pyb-rootless-network") or default_network,
            keep=name if is_kept else "",
        )
        if is_kept:
            self._kept_kubeconfigs.append(str(cluster.kubeconfig))
        return cluster
