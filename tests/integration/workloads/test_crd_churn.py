"""The controller keeps nothing of a deleted CRD."""

import gc
from pathlib import Path

from pybernetes.api.apiextensions_v1 import CustomResourceDefinition
from pybernetes.api.core_v1 import ResourceQuota
from pybernetes.client import connect
from pybernetes.cluster.in_process import running
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.services.controller.caches import Metadata
from tests.support.custom_resources import definition
from tests.support.waiting import eventually

GROUP = "churn.example.com"
PLURALS = ("ants", "bees", "cats")


def watched() -> list[str]:
    """Return the group's resources whose class is alive; an informer keeps its class alive."""
    resources = [each.resource for each in Metadata.__subclasses__()]
    return [each.plural for each in resources if each.group == GROUP]


def watched_after_collection() -> list[str]:
    gc.collect()
    return watched()


async def test_informers_of_deleted_crds_that_a_quota_counts_are_released(tmp_path: Path) -> None:
    template = ClusterSpec(tmp_path / "cluster", nodes=0, runtime="fake")
    async with running(template, tmp_path / "keys") as spec, connect(spec.kubeconfig) as client:

        async def counted() -> set[str]:
            return set((await client.get(ResourceQuota, "q", "default")).status.used)

        hard = {f"count/{plural}.{GROUP}": "1" for plural in PLURALS} | {"pods": "1"}
        quota = {"metadata": {"name": "q"}, "spec": {"hard": hard}}
        await client.create(ResourceQuota, quota, "default")
        await eventually(counted)
        for plural in PLURALS:  # often gone before the garbage collector discovers it
            await client.create(CustomResourceDefinition, definition(plural, group=GROUP))
            await eventually(lambda plural=plural: plural in watched())
            await client.delete(CustomResourceDefinition, f"{plural}.{GROUP}")
            await eventually(watched_after_collection, [])
