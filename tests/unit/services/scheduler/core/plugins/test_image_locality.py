"""The ImageLocality scheduler plugin."""

import msgspec

from pybernetes.api.core_v1 import Node
from pybernetes.machinery.releases import DEFAULT, NEWEST
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import PodInfo
from pybernetes.services.scheduler.core.plugins.image_locality import ImageLocality
from tests.support.builders import node_tree, pod


def cluster(**images: dict[str, int]) -> Cluster:
    """Nodes with images, by name and size in MiB."""
    cache = Cluster()
    for name, sizes in images.items():
        tree = node_tree(name)
        tree["status"]["images"] = [
            {"names": [image], "sizeBytes": size << 20} for image, size in sizes.items()
        ]
        cache.set_node(msgspec.convert(tree, Node))
    return cache


def scores(cache: Cluster) -> dict[str, int]:
    plugin = ImageLocality(cache.images)
    info = PodInfo.of(pod())
    nodes = cache.snapshot()
    return {each.name: plugin.score(info, each) for each in nodes}


def test_large_images_score_by_the_share_of_nodes_that_have_them() -> None:
    large = {"app:latest": 1000}
    small = {"app:latest": 20}
    cache = cluster(a=large, b=large, c={}, d={"other:1": 900})
    assert scores(cache) == {"a": 48, "b": 48, "c": 0, "d": 0}
    assert scores(cluster(a=small, b=small)) == {"a": 0, "b": 0}


def test_removed_images_and_nodes_no_longer_count() -> None:
    cache = cluster(a={"app:latest": 1000}, b={"app:latest": 1000})
    cache.remove_node("b")
    assert scores(cache) == {"a": 100}
    cache.set_node(msgspec.convert(node_tree("a"), Node))
    assert scores(cache) == {"a": 0}


def test_image_volume_counts_like_a_container_from_1_37_on() -> None:
    cache = cluster(a={"data:1": 1000})
    info = PodInfo.of(pod(volumes=[{"name": "v", "image": {"reference": "data:1"}}]))
    plugins = (ImageLocality(cache.images, release) for release in (DEFAULT, NEWEST))
    assert [each.score(info, cache.snapshot()[0]) for each in plugins] == [100, 49]
