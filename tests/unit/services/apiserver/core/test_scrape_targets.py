import pytest

from pybernetes.contracts import metrics_targets, node_agents
from pybernetes.services.apiserver.core.scrape_targets import groups


def node(name: str, address: str, relayed: str) -> dict:
    status = {
        "addresses": [{"type": "InternalIP", "address": address}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
    }
    metadata = {"name": name, "annotations": {node_agents.RELAYED_METRICS: relayed}}
    return {"metadata": metadata, "status": status}


def test_local_components_are_scraped_directly_and_others_through_their_kubelet() -> None:
    local = metrics_targets.parse(["etcd/one=http://127.0.0.1:2381/metrics"])
    nodes = [
        node("one", "10.244.1.1", "etcd"),
        node("two", "10.244.2.1", "etcd,../pods"),
        {"metadata": {"name": "without-an-agent"}},
    ]
    actual = [
        (
            each["job"],
            each.get("node"),
            f"{each['__scheme__']}://{address}{each['__metrics_path__']}",
        )
        for group in groups(local, nodes)
        for each, (address,) in [(group["labels"], group["targets"])]
    ]
    paths = ("", "/cadvisor", "/probes")
    assert actual == [
        ("etcd", None, "http://127.0.0.1:2381/metrics"),
        *(("kubelet", "one", f"https://10.244.1.1:10250/metrics{each}") for each in paths),
        *(("kubelet", "two", f"https://10.244.2.1:10250/metrics{each}") for each in paths),
        ("etcd", None, "https://10.244.2.1:10250/metrics/relay/etcd"),
    ]


@pytest.mark.parametrize("setting", ["etcd=http://a:1/", "other/a=http://a:1/", "etcd/a=a:1"])
def test_a_malformed_target_is_refused(setting: str) -> None:
    with pytest.raises(ValueError, match="--metrics-targets: Invalid value"):
        metrics_targets.parse([setting])


def test_node_address_without_a_value_is_not_a_target() -> None:
    incomplete = node("one", "", "")
    incomplete["status"]["addresses"] = [
        {"type": "InternalIP"},
        {"type": "Hostname", "address": ""},
    ]
    assert list(groups([], [incomplete])) == []
