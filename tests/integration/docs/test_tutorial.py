"""The commands of docs/tutorial.md run in one shell and print the documented output."""

import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.document_steps import steps
from tests.support.image_layers import Entry, busybox, image, layer
from tests.support.image_registry import ImageRegistry
from tests.support.local_cluster import PYBERNETES
from tests.support.paths import ROOT

MANIFEST = re.compile(r"```yaml\n# (\S+\.yaml)\n(.*?)```\n", re.DOTALL)


@pytest.fixture
def registry() -> Iterator[str]:
    """The address of a registry that has a stand-in for the tutorial's image."""
    server = ["/bin/busybox", "httpd", "-f", "-h", "/www"]
    web = image(busybox(), layer(Entry("www/index.html", b"hello")), Entrypoint=server)
    with ImageRegistry() as mirror:
        mirror.add("traefik/whoami:v1.10", web)
        yield mirror.host


@pytest.mark.core
@pytest.mark.needs("kubectl", "curl", "busybox")
def test_tutorial_commands_print_the_documented_output(tmp_path: Path, registry: str) -> None:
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
        "PYBERNETES_NODEAGENT_REGISTRY_MIRRORS": f"docker.io={registry}",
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
