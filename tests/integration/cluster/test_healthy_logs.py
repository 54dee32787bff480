"""In every mode, `up`, the guestbook and `down` log no error, and no warning without a fix."""

import os
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from pybernetes.primitives.dataclass import dataclass
from pybernetes.testing.ports import free_port
from tests.support import cluster_logs, rootless_user
from tests.support.image_layers import archive
from tests.support.local_cluster import PYBERNETES, LocalCluster, attempt
from tests.support.local_containerd import local_containerd
from tests.support.paths import ROOT
from tests.support.python_image import ENV, IMAGE, python_layer
from tests.support.requirements import require_runtime
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("kubectl", "root", "busybox"), pytest.mark.timeout(400)]

MANIFEST = ROOT / "examples" / "guestbook.yaml"
GUESTBOOK_PODS = 4
STARTS = 2
FLAGS = {
    "process": "--runtime=process --stores=3 --nodes=2",
    "host-programs": "--runtime=process --images=never --stores=3 --transport=h2",
    "docker": "--runtime=docker",
    "cri": "--runtime=cri --transport=h2",
    "rootless": "--transport=grpcio",
    "rootless-host": "--images=never --rootless-network=host --transport=grpcio",
    "traced": "--transport=h2",
}
"""The flags of `up` in each mode. The modes also cover both transports with 1 and 3 stores."""
MARKS = {"process": pytest.mark.core, "rootless": pytest.mark.core, "docker": pytest.mark.docker}
MODES = [pytest.param(mode, marks=MARKS.get(mode, ())) for mode in FLAGS]


@dataclass(frozen=True, slots=True)
class Installation:
    """A cluster, and how its user runs `pybernetes`."""

    cluster: LocalCluster
    flags: Sequence[str]
    prefix: Sequence[str] = ()

    def run(self, *arguments: str | Path) -> None:
        """Run a command, which must succeed and write nothing to standard error."""
        data_dir_flag = f"--data-dir={self.cluster.data_dir}"
        result = attempt(PYBERNETES, *arguments, data_dir_flag, prefix=self.prefix)
        assert (result.returncode, result.stderr) == (0, "")

    def up(self) -> None:
        self.run("up", *self.flags, f"--owner={os.getpid()}")

    def load_image(self) -> None:
        path = self.cluster.data_dir.with_name("image.tar")
        path.write_bytes(archive(IMAGE, python_layer(), Env=list(ENV)))
        self.run("load", path)


@pytest.fixture(params=MODES)
def installation(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Installation]:
    mode = request.param
    flags = FLAGS[mode].split()
    with ExitStack() as stack:
        if mode in ("rootless", "rootless-host", "traced"):
            user = stack.enter_context(rootless_user.rootless_user())
            is_isolated = mode != "rootless-host"
            rootless_user.create(
                user.home / "data", user.networks, has_private_cluster_ips=is_isolated
            )
            restriction = rootless_user.NO_USER_NAMESPACES if mode == "traced" else ()
            yield Installation(LocalCluster.of(user.spec), flags, (*user.prefix, *restriction))
            return
        require_runtime("process" if mode == "host-programs" else mode)
        flags.append(f"--api-port={free_port()}")
        if mode == "cri":
            socket = stack.enter_context(local_containerd(tmp_path / "cri"))
            flags.append(f"--cri-socket={socket}")
        as_root = Installation(LocalCluster(tmp_path / "cluster"), flags)
        stack.callback(as_root.run, "down", "--purge")
        yield as_root


def sign_guestbook(cluster: LocalCluster) -> None:
    """Wait for the guestbook's pods, and write an entry to its database."""

    def count_ready_pods() -> int:
        pods = cluster.kubectl_json("get", "pods")["items"]
        statuses = (each for pod in pods for each in pod["status"].get("containerStatuses", ()))
        return sum(status["ready"] for status in statuses)

    until(count_ready_pods, GUESTBOOK_PODS)
    cluster.settle("controller", "proxy")  # a ready pod is not yet an endpoint
    [port] = cluster.kubectl_json("get", "service/guestbook")["spec"]["ports"]
    url = f"http://{cluster.spec.node_ip(1)}:{port['nodePort']}/entries"
    with urllib.request.urlopen(url, data=b"signed", timeout=60) as response:
        assert response.status == 201


def test_a_healthy_cluster_logs_no_error(installation: Installation) -> None:
    cluster = installation.cluster
    installation.up()
    if (cluster.spec.runtime, cluster.spec.images) == ("process", "always"):
        installation.load_image()
    # Another guestbook may have the example's node port on 127.0.0.1, and that is an error.
    manifest = MANIFEST.read_text().replace("nodePort: 30080", "")
    cluster.kubectl("create", "-f-", "--validate=false", stdin=manifest)
    sign_guestbook(cluster)
    installation.run("down")

    installation.up()
    sign_guestbook(cluster)
    installation.run("down")
    cluster_logs.assert_healthy(cluster.spec.logs, starts=STARTS)
