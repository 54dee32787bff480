"""The programs in examples/grpc, built as their headers describe and run on both transports."""

import os
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.local_cluster import PYBERNETES, LocalCluster, run
from tests.support.paths import ROOT
from tests.support.requirements import DEBIAN_GOPATH

pytestmark = pytest.mark.timeout(600)

EXAMPLES = ROOT / "examples" / "grpc"
PROTOC = f"{sys.executable} -m grpc_tools.protoc"
BUILD_AND_RUN = {
    "grpcurl": ("true", "./deploy.sh"),
    "Python": (
        "pybernetes protos protos; "
        f"{PROTOC} -I protos --python_out=. --grpc_python_out=. $(find protos/kube -type f)",
        f"{sys.executable} deploy.py",
    ),
    "Node": (f"pybernetes protos protos; ln -s {EXAMPLES}/node/node_modules", "node deploy.js"),
    # With Debian's Go libraries instead of modules, and without optimisation, to be quick.
    "Go": (
        f"PROTOC='{PROTOC}' ./generate.sh; GO111MODULE=off GOPATH=${{PWD%/src/*}}:{DEBIAN_GOPATH} "
        "go build -gcflags='google.golang.org/...=-N -l' -gcflags='example.com/...=-N -l' .",
        "./hello",
    ),
}


@pytest.mark.parametrize(
    "language",
    [
        pytest.param("Go", marks=[pytest.mark.needs("grpc-go"), pytest.mark.long]),
        pytest.param("grpcurl", marks=pytest.mark.needs("grpcurl", "jq")),
        pytest.param("Node", marks=pytest.mark.needs("grpc-js")),
        "Python",
    ],
)
def test_an_example_deploys_watches_and_reads_logs(
    language: str, transport_clusters: Callable[[str], LocalCluster], tmp_path: Path
) -> None:
    directory = tmp_path / "src" / "example.com" / "hello"
    ignored = shutil.ignore_patterns("node_modules")
    shutil.copytree(EXAMPLES / language.lower(), directory, ignore=ignored)
    env = {name: value for name, value in os.environ.items() if "proxy" not in name.lower()}
    env["PATH"] = f"{Path(PYBERNETES).parent}{os.pathsep}{env['PATH']}"

    def shell(script: str) -> str:
        return run("bash", "-ec", f"cd {directory}; {script}", env=env, timeout_s=400)

    build, start = BUILD_AND_RUN[language]
    shell(build)
    for transport in ("h2", "grpcio"):
        env["PYBERNETES_DATA_DIR"] = str(transport_clusters(transport).data_dir)
        lines = shell(f'eval "$(pybernetes env)"; {start}').splitlines()
        assert lines[-2:] == ["2 of 2 replicas are ready", f"Hello from {language}"]


@pytest.mark.needs("grpc-go")
def test_go_stubs_are_generated(tmp_path: Path) -> None:
    """Only generate the stubs: compiling them and gRPC takes half a minute, so `make test-long`
    does that.
    """
    path = f"{Path(PYBERNETES).parent}{os.pathsep}{os.environ['PATH']}"
    env = {**os.environ, "PATH": path, "PROTOC": PROTOC}
    run("bash", "-ec", f"cd {tmp_path}; {EXAMPLES}/go/generate.sh", env=env)
    stubs = "".join(each.read_text() for each in tmp_path.glob("kube/apps/**/*_grpc.pb.go"))
    assert "func NewDeploymentsClient(" in stubs
