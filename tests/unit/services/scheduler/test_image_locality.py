"""The plugin ImageLocality."""

import msgspec

from pybernetes.api.core_v1 import Node
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import PodInfo
from pybernetes.services.scheduler.core.plugins.image_locality import ImageLocality
from tests.support.builders import node_tree, pod


def cluster(**images: dict[str, int]) -> Cluster:
    """Nodes with images, by name and size in MiB."""
    made = Cluster()
    for name, sizes in images.items():
        tree = node_tree(name)
        tree["status"]["images"] = [
            {"names": [image], "sizeBytes": size << 20} for image, size in sizes.items()
        ]
        made.set_node(msgspec.convert(tree, Node))
    return made


def scores(of: Cluster) -> dict[str, int]:
    plugin, info, nodes = ImageLocality(of.images), PodInfo.of(pod()), of.snapshot()
    return {each.name: plugin.score(info, each) for each in nodes}


def test_nodes_with_large_images_are_better_if_others_have_them_too() -> None:
    large, small = {"app:latest": 1000}, {"app:latest": 20}
    made = cluster(a=large, b=large, c={}, d={"other:1": 900})
    assert scores(made) == {"a": 48, "b": 48, "c": 0, "d": 0}
    assert scores(cluster(a=small, b=small)) == {"a": 0, "b": 0}


def test_images_that_went_count_no_more() -> None:
    made = cluster(a={"app:latest": 1000}, b={"app:latest": 1000})
    made.remove_node("b")
    assert scores(made) == {"a": 100}
    made.set_node(msgspec.convert(node_tree("a"), Node))
    assert scores(made) == {"a": 0}
