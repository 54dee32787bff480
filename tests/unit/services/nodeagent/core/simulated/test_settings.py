"""The configuration file of simulated nodes, and the pod annotations that override it."""

import re
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest
import yaml

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery.resource import Json
from pybernetes.services.nodeagent.core.simulated import nodes
from pybernetes.services.nodeagent.core.simulated.behaviour import Behaviour, Rule, behaviour_of
from pybernetes.services.nodeagent.core.simulated.settings import Group, settings_of
from pybernetes.services.nodeagent.core.simulated.usage import Loads, PodUsage
from tests.support.builders import pod_tree
from tests.support.paths import ROOT

DOCUMENT = ROOT / "docs" / "simulation.md"
NOW = datetime(2026, 1, 1, tzinfo=UTC)
ADDRESSES = nodes.NodeAddresses("127.32.0.0/24", "127.32.0.1", "127.0.0.1:1")


def behaviour_for(rules: list[Json], uid: str = "u", **annotations: str) -> Behaviour:
    tree = pod_tree(uid=uid, labels={"app": "web"})
    tree["metadata"]["annotations"] = {
        f"simulated.pybernetes.io/{name}": value for name, value in annotations.items()
    }
    return behaviour_of(msgspec.convert(tree, Pod), settings_of({"pods": rules}, 1).pods)


@pytest.mark.parametrize(
    ("tree", "count", "found"),
    [
        ({}, 3, {"simulated": 3}),
        ({"nodes": [{"name": "a"}]}, 3, {"a": 3}),
        ({"nodes": [{"name": "a", "count": 2}]}, None, {"a": 2}),
        ({"nodes": [{"name": "a", "count": 2}]}, 3, {"a": 2, "simulated": 3}),
        ({"nodes": [{"name": "a", "count": 2}, {"name": "b"}]}, 3, {"a": 2, "b": 3}),
    ],
)
def test_command_line_count_applies_to_the_group_without_a_count(
    tree: Json, count: int | None, found: dict[str, int]
) -> None:
    assert {group.name: group.count for group in settings_of(tree, count).nodes} == found


@pytest.mark.parametrize(
    ("tree", "message"),
    [
        ({"pod": []}, "Object contains unknown field `pod`"),
        ({"pods": [{"lasts": 5}]}, "pods[0].lasts: time: missing unit in duration"),
        (
            {"pods": [{"ready": "5s..1s"}]},
            "pods[0].ready: must be 0 or more, or an ascending range",
        ),
        ({"pods": [{"selector": "a=b=c"}]}, "pods[0]: selector: "),
        ({"nodes": [{"name": "a"}]}, "nodes[0].count: Required value, or --simulated-nodes"),
        ({"nodes": [{"name": "a"}, {}]}, "nodes[1].count: Required value"),
        ({"nodes": [{"count": 1, "taints": ["x"]}]}, "nodes[0]: taints: Invalid value: 'x'"),
        ({"nodes": [{"count": 1, "capacity": {"cpu": "x"}}]}, "nodes[0]: capacity.cpu: Invalid"),
        ({"nodes": [{"count": 1, "capacity": {"pods": 999}}]}, "nodes[0]: capacity.pods: must"),
        ({"pods": [{"load": "1..2"}]}, "pods[0]: load: must be a single value"),
        ({"silence": "1s"}, "silence: must be a single value, 10s or more"),
    ],
)
def test_invalid_field_is_named_in_the_error(tree: Json, message: str) -> None:
    with pytest.raises(ValueError, match=r".") as error:
        settings_of(tree, None)
    assert str(error.value).startswith(message)


def test_empty_fields_have_their_defaults() -> None:
    tree = yaml.safe_load("nodes:\n- labels:\n  taints:\n  capacity:\npods:\n")
    assert settings_of(tree, 1) == settings_of({}, 1)


def test_label_values_need_no_quotes() -> None:
    tree = yaml.safe_load("nodes: [{labels: {spot: true, rack: 0, role: , pool: GPU}}]")
    (group,) = settings_of(tree, 1).nodes
    assert group.node_labels == {"spot": "true", "rack": "0", "role": "", "pool": "GPU"}


def test_documentation_covers_every_field_and_has_a_valid_example() -> None:
    text = DOCUMENT.read_text()
    (example,) = re.findall(r"```yaml\n(.*?)```", text, re.DOTALL)
    assert sum(group.count or 0 for group in settings_of(yaml.safe_load(example), 80).nodes) == 100
    fields = [*msgspec.structs.fields(Rule), *msgspec.structs.fields(Group)]
    assert [field.name for field in fields if f"`{field.name}`" not in text] == []


def test_first_matching_rule_applies_and_annotations_override_it() -> None:
    rules: list[Json] = [
        {"namespace": "other", "exits": 1},
        {"selector": "app=web", "lasts": "1m", "exits": 2, "cpu": "250m"},
        {"exits": 3},
    ]
    assert behaviour_for(rules) == Behaviour(lasts_s=60, exit_code=2, cpu=0.25)
    assert behaviour_for(rules, exits="0", ready="5s") == Behaviour(
        lasts_s=60, ready_after_s=5, cpu=0.25
    )
    assert behaviour_for([]) == Behaviour()


def test_each_pod_gets_a_stable_value_within_a_range() -> None:
    delays = [behaviour_for([{"ready": "1s..3s"}], uid=str(i)).ready_after_s for i in range(50)]
    assert delays == [
        behaviour_for([{"ready": "1s..3s"}], uid=str(i)).ready_after_s for i in range(50)
    ]
    assert min(delays) < 1.5 < 2.5 < max(delays)


def test_invalid_annotation_gives_create_container_config_error() -> None:
    reason, message = behaviour_for([], lasts="5").fails or ("", "")
    assert reason == "CreateContainerConfigError"
    assert message.startswith("annotation simulated.pybernetes.io/lasts: time: missing unit")
    _, message = behaviour_for([], last="5s").fails or ("", "")
    assert message == "annotation simulated.pybernetes.io/last: there is no such setting"


def test_pods_share_the_load_of_their_rule() -> None:
    rules = settings_of({"pods": [{"load": 3}]}, 1).pods
    sharing = PodUsage(("a",), load=0)
    other = PodUsage(("a",), cpu=0.5)
    loads = Loads(rules, {0: 2, None: 7})
    assert (loads.cpu(sharing), loads.cpu(other)) == (1.5, 0.5)


def new_node(group: Group, index: int, **metadata: Any) -> Node:
    tree = nodes.new_node(group, index, ADDRESSES, NOW)
    return msgspec.convert({**tree, "metadata": {**tree["metadata"], **metadata}}, Node)


def test_new_node_needs_no_patch_and_a_failing_one_becomes_not_ready() -> None:
    settings = settings_of({}, 5)
    (group,) = settings.nodes
    assert [*nodes.repair_patches(new_node(group, 1), settings, ADDRESSES, NOW)] == []
    annotations = new_node(group, 1).metadata.annotations
    failing = new_node(group, 1, annotations={**annotations, nodes.FAILS: "its disk is full"})
    ((subresource, patch),) = nodes.repair_patches(failing, settings, ADDRESSES, NOW)
    ready = patch["status"]["conditions"][-1]
    assert (subresource, ready["status"]) == ("status", "False")
    assert ready["message"] == "its disk is full"


def test_only_nodes_created_by_the_simulator_are_surplus() -> None:
    settings = settings_of({}, 5)
    (group,) = settings.nodes
    assert [nodes.is_surplus(new_node(group, i), settings) for i in (5, 6)] == [False, True]
    foreign = Node(metadata=new_node(group, 6).metadata)
    assert not nodes.is_surplus(foreign, settings)
