"""Which pods keep a node from shrinking."""

import msgspec

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.operations.nodes.node_sizes import shortages
from tests.support.builders import pod_tree

GIB = 1 << 30
STATUS = {"capacity": {"cpu": "4", "memory": "4Gi"}, "allocatable": {"cpu": "3", "memory": "3Gi"}}
NODE = msgspec.convert({"metadata": {"name": "n"}, "status": STATUS}, Node)


def pod(name: str, **requests: str) -> Pod:
    return msgspec.convert(pod_tree(name, requests=requests), Pod)


def test_shortage_counts_reserved_resources_and_names_the_largest_pod_first() -> None:
    pods = [pod("a", memory="512Mi"), pod("b", cpu="1", memory="1Gi"), pod("c")]
    assert list(shortages(NODE, pods, {"cpu": 2000, "memory": 2 * GIB})) == [
        "n would have 1Gi allocatable memory, but its pods request 1536Mi:"
        " default/b (1Gi), default/a (512Mi)"
    ]


def test_overcommitted_node_may_keep_its_size_or_grow() -> None:
    pods = [pod("a", cpu="9", memory="9Gi")]
    assert list(shortages(NODE, pods, {"cpu": 4000, "memory": 5 * GIB})) == []


def test_long_list_of_pods_is_cut() -> None:
    (text,) = shortages(NODE, [pod(f"p{i:02}", cpu="100m") for i in range(25)], {"cpu": 2000})
    assert text.endswith("default/p19 (100m), and 5 more")
