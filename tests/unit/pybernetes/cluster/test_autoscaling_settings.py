"""The node autoscaler's settings, and the processes that follow from them."""

import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pybernetes.cluster import plan, preflight
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load, save
from pybernetes.cluster.validation import validate
from pybernetes.services.nodeagent.core.simulated.settings import settings_of


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"nodes": 3, "max_nodes": 2}, "--max-nodes: Invalid value: 2: must be at least --nodes"),
        ({"max_nodes": 201}, "must be at most 200"),
        ({"max_nodes": 2, "machine": "one"}, "a multi-machine cluster grows with"),
        ({"scale_down_delay": "soon"}, "--scale-down-delay: Invalid value: 'soon'"),
        ({"scale_down_threshold": 50}, "--scale-down-threshold: Invalid value: 50: must be 0 to 1"),
    ],
)
def test_invalid_flags_are_named(fields: dict[str, Any], message: str) -> None:
    with pytest.raises(ClusterError, match=re.escape(message)):
        validate(ClusterSpec(Path("/d"), **fields))


def test_a_scale_down_flag_needs_an_autoscaler() -> None:
    with pytest.raises(ClusterError, match="--scale-down-delay needs --max-nodes"):
        preflight.check_flags(ClusterSpec(Path("/d"), scale_down_delay="1s"), ["scale_down_delay"])


@pytest.mark.parametrize(
    ("group", "message"),
    [
        ({"min": 3, "max": 2}, "min: Invalid value: 3: must be 0 to `max`"),
        ({"min": 1}, "max: Required value"),
        ({"count": 1, "max": 2}, "count: Forbidden"),
    ],
)
def test_invalid_groups_are_named(group: dict[str, int], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        settings_of({"nodes": [group]}, None)


def test_the_agents_follow_the_marker_files(tmp_path: Path) -> None:
    spec = ClusterSpec(tmp_path, max_nodes=4)
    save(replace(spec, ports=dict.fromkeys(plan.listeners(spec), 1)))
    spec.added_nodes_dir.mkdir()
    for name in ("node-2.removed", "node-3"):
        (spec.added_nodes_dir / name).touch()
    loaded = load(tmp_path)
    assert loaded is not None
    assert [each.name for each in plan.processes(loaded)][-3:] == ["node-1", "node-3", "autoscaler"]
    assert plan.processes(replace(loaded, max_nodes=0))[-1].name == "node-1"
