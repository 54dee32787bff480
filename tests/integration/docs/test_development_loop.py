"""The commands of docs/development-loop.md run in one shell and print the documented output."""

import os
import re
import subprocess
import uuid
from pathlib import Path

import pytest

from tests.support.document_steps import Step, steps
from tests.support.image_layers import archive, busybox
from tests.support.local_cluster import PYBERNETES, run
from tests.support.paths import ROOT

FILE = re.compile(r"```\w+\n# (\S+)\n(.*?)```\n", re.DOTALL)
TEXT = (ROOT / "docs" / "development-loop.md").read_text()
pytestmark = [pytest.mark.timeout(600), pytest.mark.needs("busybox", "kubectl", "curl")]


def follow(text: str, sections: str, tmp_path: Path, **env: str) -> None:
    (project := tmp_path / "project").mkdir()
    for name, content in FILE.findall(text):
        (project / name).write_text(content)
    (tmp_path / "busybox.tar").write_bytes(archive("busybox:latest", busybox()))
    commands = [*steps(text, "setup"), Step("pybernetes load --name dev ../busybox.tar", [])]
    commands += [step for name in (*sections.split(), "cleanup") for step in steps(text, name)]
    script = "\n".join(f"{{ {step.command}; }} >../{n}.out" for n, step in enumerate(commands))
    environment = os.environ | {
        "PATH": f"{PYBERNETES.parent}{os.pathsep}{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "PYBERNETES_DATA_DIR": str(tmp_path / "data"),
        "KUBECONFIG": str(tmp_path / "none"),
        "DO_NOT_TRACK": "1",
        "no_proxy": "*",
        **env,
    }
    try:
        bash = ["bash", "-ex", "-o", "pipefail", "-c", script]
        subprocess.run(bash, cwd=project, env=environment, check=True, timeout=400)
    finally:
        run(PYBERNETES, "down", "--name=dev", "--purge", env=environment)
    for n, step in enumerate(commands):
        if step.wanted:
            step.check((tmp_path / f"{n}.out").read_text().splitlines())


@pytest.mark.parametrize(
    "sections", ["build folder", pytest.param("tilt", marks=pytest.mark.needs("tilt"))]
)
def test_an_edit_reaches_the_pod_without_docker(sections: str, tmp_path: Path) -> None:
    follow(TEXT, sections, tmp_path, DOCKER_HOST=f"unix://{tmp_path}/none")


@pytest.mark.needs("docker")
@pytest.mark.parametrize(
    "sections", ["docker", pytest.param("kind", marks=pytest.mark.needs("tilt"))]
)
def test_an_image_from_docker_reaches_the_pod(sections: str, tmp_path: Path) -> None:
    """The images get unique names, because Docker is shared."""
    image = f"greeter-{uuid.uuid4().hex}"
    text = TEXT.replace("greeter-image", image).replace("FROM busybox", f"FROM {image}-base")
    (tmp_path / "base.tar").write_bytes(busybox())
    run("docker", "import", tmp_path / "base.tar", f"{image}-base")
    try:
        follow(text, sections, tmp_path)
    finally:
        tags = run("docker", "images", "--format={{.Repository}}:{{.Tag}}", f"{image}*").split()
        run("docker", "rmi", *tags)
