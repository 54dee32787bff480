"""The example plugin in docs/scheduling.md filters nodes as documented."""

import re
import tomllib
from pathlib import Path

import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Clusters
from tests.support.paths import ROOT

pytestmark = pytest.mark.quick

DOCUMENT = ROOT / "docs" / "scheduling.md"
FILES = dict(re.findall(r"```\w+\n# (\S+)\n(.*?)```\n", DOCUMENT.read_text(), re.DOTALL))


def install_plugin(directory: Path) -> Path:
    """Install the page's files as pip would; return the scheduler's configuration file."""
    for name, text in FILES.items():
        (directory / name).write_text(text)
    package = directory / "quiet-1.0.dist-info"
    package.mkdir()
    (package / "METADATA").write_text("Name: quiet\nVersion: 1.0\n")
    project = tomllib.loads(FILES["pyproject.toml"])["project"]
    ((group, entries),) = project["entry-points"].items()
    lines = [f"[{group}]", *(f"{name} = {target}" for name, target in entries.items())]
    (package / "entry_points.txt").write_text("\n".join(lines))
    return directory / "scheduler.yaml"


def pod(name: str, **labels: str) -> Json:
    spec = {"containers": [{"name": "main", "image": "any"}]}
    return {"kind": "Pod", "apiVersion": "v1", "metadata": {"name": name, "labels": labels}} | {
        "spec": spec
    }


def test_custom_plugin_runs_alongside_the_builtin_plugins(
    pyb_factory: Clusters, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(tmp_path)
    config = install_plugin(tmp_path)
    with pyb_factory(runtime="fake", scheduler_config=config) as up, up.namespace() as pyb:
        pyb.apply(pod("before"))
        pyb.wait(Pod, "before", "Ready")
        label = {"example.com/quiet": "yes"}
        metadata = {"name": "node-1", "labels": label}
        pyb.apply({"kind": "Node", "apiVersion": "v1", "metadata": metadata})
        pyb.settle()
        pyb.apply(pod("loud"), pod("silent", **label))
        pyb.wait(Pod, "silent", "Ready")
        pyb.settle()
        (message,) = [each.message for each in pyb.get(Pod, "loud").status.conditions]
        assert message.startswith("0/1 nodes are available: 1 node(s) are reserved for quiet pods.")
