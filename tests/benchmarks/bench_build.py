"""`pybernetes build` beside `docker build` and Kubernetes: a first build, and an edit.

Needs what the requirements `kubelet` and `buildkit` name, and PyPI before it starts to measure.
"""

import argparse
import io
import json
import os
import shutil
import statistics
import subprocess
import sys
import tarfile
import tempfile
import time
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

from tests.benchmarks.bench_kubernetes import start, timed
from tests.benchmarks.bench_machines import new_lab
from tests.benchmarks.network_lab import until
from tests.benchmarks.results import record, version
from tests.support import python_image
from tests.support.image_layers import Entry, image, layer
from tests.support.machines.api import PODS, local_request, local_response
from tests.support.machines.kubernetes_machine import KubernetesMachine, programs
from tests.support.machines.lab import Machine
from tests.support.requirements import BUILDKIT, remedy, unmet

IMAGE = "shop:dev"
PORT = 8000
WATCH = f"{PODS}?watch=true&resourceVersion=0&timeoutSeconds=60"
EDITS = 3
REST_S = 2.0
ANSWER_S = 10.0
STOP_S = 60.0
DOCKERD = f"{BUILDKIT}/usr/sbin/dockerd"
BUILDX = f"{BUILDKIT}/usr/libexec/docker/cli-plugins/docker-buildx"
REQUIREMENTS = "flask==3.1.*\ngunicorn==23.*\nrequests==2.32.*\nsqlalchemy==2.0.*\n"
DOCKERFILE = f"""FROM {python_image.IMAGE}
WORKDIR /app
COPY requirements.txt .
RUN --mount=source=wheels,target=/wheels python3 -m pip install --no-index -f /wheels -r *.txt
COPY app.py .
CMD ["python3", "-m", "gunicorn", "--bind=:{PORT}", "app:app"]
"""
APP = """import flask, requests, sqlalchemy
app, database = flask.Flask(__name__), sqlalchemy.create_engine("sqlite://")
@app.get("/")
def index():
    with database.connect() as connection:
        return connection.scalar(sqlalchemy.text("select '{}'"))
"""
FIRST = "a first build with dependencies"
EDIT = "from an edit until its pod answers"
PARTS = (
    "an edit: build and import",
    "an edit: until the pod has an IP",
    "an edit: the app's start",
)


def prepare(directory: Path) -> None:
    """Write a base image of this Python with pip, and a project with its wheels."""
    (project := directory / "shop").mkdir()
    (project / "Dockerfile").write_text(DOCKERFILE)
    (project / "requirements.txt").write_text(REQUIREMENTS)
    pip = (sys.executable, "-m", "pip", "--quiet")
    subprocess.run((*pip, "download", "-dwheels", "-rrequirements.txt"), cwd=project, check=True)
    subprocess.run((*pip, "install", f"--target={directory}/pip", "pip"), check=True)
    with tarfile.open(fileobj=(added := io.BytesIO()), mode="w") as tar:
        tar.add(directory / "pip", "opt/pip")
    layers = (python_image.python_layer(), added.getvalue())
    env = [*python_image.ENV, "PYTHONPATH=/opt/pip:/opt/packages", "PIP_TARGET=/opt/packages"]
    base = image(*layers, Env=env)  # compressed, as if pulled: Docker then has less to save
    files = {"config": base.config, "python": base.blobs[0], "pip": base.blobs[1]}
    manifest = {"Config": "config", "RepoTags": [python_image.IMAGE], "Layers": ["python", "pip"]}
    files["manifest.json"] = json.dumps([manifest]).encode()
    (directory / "image.tar").write_bytes(layer(*(Entry(*each) for each in files.items())))


def start_docker(machine: Machine, store: str) -> subprocess.Popen[str]:
    """The store `overlay2` builds faster, and `containerd` saves an image faster."""
    machine.env["DOCKER_HOST"] = "unix:///run/docker.sock"
    daemon = machine.start(
        DOCKERD,
        "--bridge=none",
        "--iptables=false",
        "--ip6tables=false",
        f"--data-root={machine.directory}/docker-{store}",
        f"--feature=containerd-snapshotter={store == 'containerd'}",
    )
    until(lambda: machine.attempt("docker", "version").returncode == 0)
    machine.run("docker", "load", "--input=image.tar")
    return daemon


def build(machine: Machine, text: str) -> None:
    (machine.directory / "shop/app.py").write_text(APP.format(text))
    if isinstance(machine, KubernetesMachine):
        machine.run(BUILDX, "build", "--network=host", "--provenance=false", "-t", IMAGE, "shop")
    else:
        machine.pybernetes("build", "-t", IMAGE, "shop")


def deliver(machine: Machine) -> None:
    if isinstance(machine, KubernetesMachine):
        machine.run("sh", "-c", f"docker save {IMAGE} | ctr --namespace=k8s.io images import -")


def new_pod_ip(machine: Machine, *kubectl: str) -> str:
    """Run kubectl, and wait until a pod that did not exist before has an IP."""
    old = {each["metadata"]["name"] for each in pods(machine)}
    with local_response(machine, "GET", WATCH) as events:
        machine.kubectl(*kubectl)
        for pod in (json.loads(line)["object"] for line in events):
            if pod["metadata"]["name"] not in old and "podIP" in pod["status"]:
                return str(pod["status"]["podIP"])
    raise TimeoutError(f"no pod started: {pods(machine)}")


def pods(machine: Machine) -> list[dict[str, dict[str, str]]]:
    return list(json.loads(local_request(machine, "GET", PODS)[1])["items"])


def await_answer(machine: Machine, address: str, text: str) -> None:
    def answers() -> bool:
        with suppress(OSError), closing(HTTPConnection(address, PORT, ANSWER_S)) as connection:
            machine.call(connection.request, "GET", "/")
            return connection.getresponse().read().decode() == text
        return False

    until(answers)


def rest(machine: Machine, count: int) -> None:
    """Let neither the last pod's end nor the last step's writes count."""
    until(lambda: len(pods(machine)) == count)
    os.sync()
    time.sleep(REST_S)


def measure(prepared: Path, *, is_peer: bool) -> list[float]:
    """Return the seconds of FIRST, EDIT and PARTS on a new machine."""
    first: list[float] = []
    parts: list[list[float]] = [[] for _ in PARTS]
    with new_lab() as lab:
        machine = lab.add_with_kubernetes("one") if is_peer else lab.add("one")
        shutil.copytree(prepared, machine.directory, dirs_exist_ok=True)
        if isinstance(machine, KubernetesMachine):
            machine.install()
        start(machine)
        docker = start_docker(machine, "overlay2") if is_peer else None
        rest(machine, 0)
        with timed(first):
            build(machine, "first")
        if docker:
            docker.terminate()
            docker.wait(STOP_S)
            start_docker(machine, "containerd")
            build(machine, "first")
            # A rebuild can lose the snapshots of the image that it replaces, and fail.
            machine.run("docker", "tag", IMAGE, "kept")
        deliver(machine)
        address = new_pod_ip(machine, "create", "deployment", "shop", f"--image={IMAGE}")
        await_answer(machine, address, "first")
        for text in map(str, range(EDITS)):
            rest(machine, 1)
            with timed(parts[0]):
                build(machine, text)
                deliver(machine)
            with timed(parts[1]):
                address = new_pod_ip(machine, "rollout", "restart", "deployment/shop")
            with timed(parts[2]):
                await_answer(machine, address, text)
    means = [statistics.mean(each) for each in parts]
    print("peer" if is_peer else "ours", *(f"{x:.2f}" for x in first + means), flush=True)
    return [*first, sum(means), *means]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    rounds = parser.parse_args().rounds
    if missing := unmet("kubelet", "buildkit", "dockerd"):
        sys.exit(remedy(missing))
    peer = f"Docker {version(DOCKERD)} and Kubernetes {version(programs() / 'kubelet')}"
    with tempfile.TemporaryDirectory() as directory:
        prepare(prepared := Path(directory))
        turns = [[measure(prepared, is_peer=x) for x in (False, True)] for _ in range(rounds)]
    for at, title in enumerate((FIRST, EDIT, *PARTS)):
        ours, theirs = ([each[side][at] for each in turns] for side in (0, 1))
        record(title, "s", ours, theirs, peer=peer, transport="")


if __name__ == "__main__":
    main()
