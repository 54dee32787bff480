"""The manifests and marked commands of the manual's topic pages work on a cluster."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from pybernetes.pytest import Pyb
from tests.support import shell_image
from tests.support.document_steps import Step, steps
from tests.support.local_cluster import LocalCluster
from tests.support.paths import ROOT

DOCS = ROOT / "docs"
MANIFEST = re.compile(r"```yaml\n# (\S+\.yaml)\n(.*?)```\n", re.DOTALL)
PAGES = (
    "apiserver",
    "automatic-rollback",
    "crds",
    "devices",
    "ingress",
    "network-policy",
    "networking",
    "storage",
    "workloads",
)


@pytest.fixture(scope="module", autouse=True)
def images(small_cluster: LocalCluster) -> None:
    small_cluster.load(shell_image.archive(shell_image.BUSYBOX))


def output(step: Step, pyb: Pyb, directory: Path) -> list[str]:
    variables = {"KUBECONFIG": str(pyb.kubeconfig), "KUBECACHEDIR": "cache", "no_proxy": "*"}
    result = subprocess.run(
        ["bash", "-o", "pipefail", "-c", step.command],
        cwd=directory,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, f"{step.command}\n{result.stdout}{result.stderr}"
    return result.stdout.splitlines()


@pytest.mark.needs("root", "curl")
@pytest.mark.usefixtures("kubectl")
@pytest.mark.parametrize("page", PAGES)
def test_topic_page_examples_run_successfully(page: str, pyb: Pyb, tmp_path: Path) -> None:
    """A manifest that no command applies gets a dry run, so that it disturbs no other test."""
    text = (DOCS / f"{page}.md").read_text()
    manifests = dict(MANIFEST.findall(text))
    commands = steps(text, "cluster")
    assert manifests or commands
    for name, manifest in manifests.items():
        (tmp_path / name).write_text(manifest)
    for step in commands:
        step.check(output(step, pyb, tmp_path))
        pyb.settle()
    for name, manifest in manifests.items():
        if not any(name in step.command for step in commands):
            created = ["... created (server dry run)"] * (manifest.count("\n---\n") + 1)
            step = Step(f"kubectl create --dry-run=server -f {name}", created)
            step.check(output(step, pyb, tmp_path))
