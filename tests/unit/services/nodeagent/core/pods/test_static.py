"""Static pods and their mirror pods."""

from typing import Any

import pytest

from pybernetes.api.core_v1 import Node
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.services.nodeagent.core.pods.mirrors import (
    is_mirror,
    is_mirror_of,
    is_static,
    mirror_of,
)
from pybernetes.services.nodeagent.core.pods.static import static_pod


def tree(container: Any = None, **spec: Any) -> Any:
    main = {"name": "main", "image": "app"} | (container or {})
    meta = {"name": "web", "labels": {"app": "web"}}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": meta,
        "spec": {"containers": [main]} | spec,
    }


def test_static_pod_is_bound_to_and_named_after_its_node() -> None:
    pod = static_pod(tree(), "/m/web.yaml", "Node-1")
    assert (pod.metadata.name, pod.metadata.namespace) == ("web-node-1", "default")
    assert (pod.spec.node_name, pod.spec.termination_grace_period_seconds) == ("Node-1", 30)
    assert pod.spec.tolerations[-1].effect == "NoExecute"
    assert pod == static_pod(tree(), "/m/web.yaml", "Node-1")
    others = [
        static_pod(tree({"image": "b"}), "/m/web.yaml", "Node-1"),
        static_pod(tree(), "x", "Node-1"),
    ]
    assert len({each.metadata.uid for each in (pod, *others)}) == 3


def test_mirror_pod_is_owned_by_the_node() -> None:
    pod = static_pod(tree(), "web.yaml", "n")
    mirror_tree = mirror_of(pod, Node(metadata=ObjectMeta(name="n", uid="u")))
    [owner] = mirror_tree["metadata"]["ownerReferences"]
    assert (owner["kind"], owner["uid"]) == ("Node", "u")
    mirror = type(pod)(metadata=ObjectMeta(annotations=mirror_tree["metadata"]["annotations"]))
    assert (is_static(pod), is_mirror(pod), is_static(mirror), is_mirror(mirror)) == (
        True,
        False,
        False,
        True,
    )
    assert is_mirror_of(mirror, pod)
    assert not is_mirror_of(mirror, static_pod(tree(), "other.yaml", "n"))


@pytest.mark.parametrize(
    ("manifest", "message"),
    [
        ({"kind": "Service"}, "kind Pod"),
        (tree({"imag": "x"}), r'unknown field "spec.containers\[0\].imag"'),
        (tree() | {"metadata": {}}, "name is needed"),
        (tree(serviceAccountName="a"), "may not reference serviceaccounts"),
        (tree({"envFrom": [{"secretRef": {"name": "s"}}]}), "may not reference secrets"),
    ],
)
def test_invalid_manifest_is_rejected_with_a_reason(manifest: Any, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        static_pod(manifest, "web.yaml", "n")
