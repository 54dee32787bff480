"""The gRPC call and the demo on grpcio and Docker, as the README and the home page show them."""

import json
import os
import re
from pathlib import Path

import pytest

from tests.support.document_steps import steps
from tests.support.local_cluster import PYBERNETES, LocalCluster, run
from tests.support.paths import ROOT

README = (ROOT / "README.md").read_text()


@pytest.mark.quick
@pytest.mark.parametrize("name", ["quick start", "grpc", "demo"])
def test_the_home_page_has_the_same_commands(name: str) -> None:
    shown = steps((ROOT / "docs/index.md").read_text(), name)
    commands = [each.command.partition("#")[0].rstrip() for each in shown]
    assert commands == [each.command for each in steps(README, name)] != []


@pytest.mark.quick
def test_every_command_block_can_be_pasted_into_zsh() -> None:
    """By default, an interactive zsh has no comments, and fails on a pattern without a match."""
    blocks = re.findall(r"^```(\w*)\n(.*?)^```$", README, re.DOTALL | re.MULTILINE)
    assert {language for language, _ in blocks} == {"sh", "python"}
    for script in (text for language, text in blocks if language == "sh"):
        unquoted = re.sub(r'"[^"!]*"|\\\n', "", script)
        assert re.findall(r"[^\w\s./:=-]|\s=", unquoted) == [], script


@pytest.mark.needs("grpcurl")
def test_the_grpc_call_lists_the_nodes(small_cluster: LocalCluster) -> None:
    (step,) = steps(README, "grpc")
    variables = run(PYBERNETES, "env", f"--data-dir={small_cluster.data_dir}")
    nodes = json.loads(run("bash", "-ec", variables + step.command))["items"]
    assert "node-1" in [each["metadata"]["name"] for each in nodes]


@pytest.mark.docker
@pytest.mark.timeout(400)
def test_the_demo_runs_on_grpcio_and_docker(tmp_path: Path) -> None:
    clean, demo = (each.command.split() for each in steps(README, "demo"))
    env = {**os.environ, "PYBERNETES_DATA_DIR": str(tmp_path / "c"), "MAKEFLAGS": ""}
    installed = ("-C", ROOT, "--old-file=setup", f"BIN={PYBERNETES.parent}")
    try:
        output = run(*demo, *installed, env=env, timeout_s=300)
        spec = json.loads((tmp_path / "c/cluster.json").read_text())
    finally:
        run(*clean, *installed, env=env)
    assert (spec["transport"], spec["runtime"]) == ("grpcio", "docker")
    assert "No acknowledged entry was lost" in output
    assert "The new pod has the same volume, with every entry" in output
