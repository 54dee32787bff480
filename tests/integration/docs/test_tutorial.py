"""The commands of docs/tutorial.md run in one shell and print the documented output."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.support.document_steps import steps
from tests.support.local_cluster import PYBERNETES
from tests.support.paths import ROOT

MANIFEST = re.compile(r"```yaml\n# (\S+\.yaml)\n(.*?)```\n", re.DOTALL)


@pytest.mark.core
@pytest.mark.needs("kubectl", "curl")
def test_tutorial_commands_print_the_documented_output(tmp_path: Path) -> None:
    """A command for which the page shows no output only has to succeed."""
    text = (ROOT / "docs" / "tutorial.md").read_text()
    for name, manifest in MANIFEST.findall(text):
        (tmp_path / name).write_text(manifest)
    commands = steps(text, "tutorial")
    script = "\n".join(f"{{ {step.command}; }} >{n}.out" for n, step in enumerate(commands))
    environment = os.environ | {
        "PATH": f"{PYBERNETES.parent}{os.pathsep}{os.environ['PATH']}",
        "PYBERNETES_DATA_DIR": str(tmp_path / "data"),
        "KUBECONFIG": str(tmp_path / "none"),
        "KUBECACHEDIR": "cache",
        "no_proxy": "*",
    }
    try:
        bash = ["bash", "-ex", "-o", "pipefail", "-c", script]
        subprocess.run(bash, cwd=tmp_path, env=environment, check=True, timeout=120)
    finally:
        down = [PYBERNETES, "down", "--name=tutorial", "--purge"]
        subprocess.run(down, env=environment, check=True)
    for n, step in enumerate(commands):
        if step.wanted:
            step.check((tmp_path / f"{n}.out").read_text().splitlines())
