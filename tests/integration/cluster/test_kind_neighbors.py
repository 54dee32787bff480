"""What the pods of a kind cluster reach: API servers, a local registry, and added DNS zones."""

import json
import os
import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from pybernetes.primitives.dataclass import dataclass
from tests.support import image_layers
from tests.support.local_cluster import PYBERNETES
from tests.support.machines.clusters import IMAGE, busybox_archive
from tests.support.machines.lab import Lab, Machine
from tests.support.paths import ROOT
from tests.support.waiting import until

from ..node.test_rootless_runtime import NOBODY, as_non_root

pytestmark = [
    pytest.mark.needs("root", "ip", "nft", "setpriv", "user-namespaces"),
    pytest.mark.needs("kubectl", "busybox", "curl", "docker-registry"),
    pytest.mark.timeout(400),
]

(RECIPE,) = re.findall(r"```sh\n(cat >registry[^`]+)", (ROOT / "docs/kind.md").read_text())
REPOSITORY = "http://localhost:5001/v2/app"
NO_GRACE_PERIOD = json.dumps({"spec": {"terminationGracePeriodSeconds": 0}})
ZONE = """
example.test:53 {
    hosts {
        192.0.2.7 www.example.test
    }
}
"""


@dataclass(frozen=True)
class User:
    machine: Machine
    home: Path
    prefix: tuple[str, ...]

    def run(self, script: str) -> str:
        return self.machine.run(*self.prefix, "bash", "-ec", f"cd; {script}", timeout_s=200)

    def start_pod(self, name: str, image: str) -> None:
        self.run(f"""
            kubectl run {name} --image={image} --overrides='{NO_GRACE_PERIOD}' -- sleep 1d
            kubectl wait pod/{name} --for=condition=Ready --timeout=120s""")

    def push(self, image: image_layers.Image) -> None:
        """Push `app:1` from the host."""
        curl = "curl --fail --silent --show-error --noproxy '*'"
        for blob in (image.config, *image.blobs):
            (self.home / "blob").write_bytes(blob)
            upload = self.run(f"{curl} -X POST -w %header{{location}} {REPOSITORY}/blobs/uploads/")
            self.run(f"{curl} -T blob '{upload}&digest={image_layers.digest_of(blob)}'")
        (self.home / "manifest").write_bytes(image.manifest)
        media_type = f"{image_layers.OCI}.manifest.v1+json"
        self.run(f"{curl} -T manifest -H 'Content-Type: {media_type}' {REPOSITORY}/manifests/1")


@pytest.fixture(scope="module", params=["root", "rootless"])
def user(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[User]:
    """A user who has run the manual's recipe for a local registry, and has the pod `client`."""
    with (
        tempfile.TemporaryDirectory(dir="/tmp") as name,
        Lab(tmp_path_factory.mktemp("lab")) as lab,
    ):
        home = Path(name)
        is_rootless = request.param == "rootless"
        if is_rootless:
            os.chown(home, NOBODY, NOBODY)
        (home / "kind").symlink_to(PYBERNETES)
        kubectl = Path(shutil.which("kubectl") or "")
        (home / "image.tar").write_bytes(busybox_archive([kubectl]))
        machine = lab.add("host")
        machine.env = {
            **dict.fromkeys(("KUBECONFIG", "PYBERNETES_DATA_DIR", "XDG_STATE_HOME"), ""),
            "HOME": name,
            "PATH": f"{home}:{os.environ['PATH']}",
            "PYBERNETES_KIND_RUNTIME": "process",
        }
        user = User(machine, home, as_non_root() if is_rootless else ())
        user.run(RECIPE)
        user.run("kind load image-archive image.tar")
        user.start_pod("client", IMAGE)
        yield user


def test_the_host_the_nodes_and_the_pods_reach_a_local_registry(user: User) -> None:
    user.push(image_layers.image(image_layers.busybox(), Env=["PATH=/bin"]))
    user.start_pod("by-localhost", "localhost:5001/app:1")
    user.start_pod("by-name", "kind-registry:5001/app:1")
    tags = user.run("kubectl exec client -- wget -qO- http://kind-registry:5001/v2/app/tags/list")
    assert json.loads(tags) == {"name": "app", "tags": ["1"]}


def test_the_registry_is_closed_at_the_machines_own_address(user: User) -> None:
    get = f"curl --silent --noproxy '*' http://{user.machine.address}:5001/v2/; echo $?"
    assert user.run(f"set +e; {get}") == "7\n"  # refused


def test_an_internal_kubeconfig_works_in_pods_of_this_and_of_another_cluster(user: User) -> None:
    user.run("""
        kind create cluster --name other --kubeconfig other
        kind export kubeconfig --internal --name other --kubeconfig other
        kind get kubeconfig --internal >own""")
    get_nodes = "sh -c 'cat >/tmp/config; kubectl --kubeconfig /tmp/config get nodes -o name'"
    for file, node in (("own", "kind-control-plane"), ("other", "other-control-plane")):
        assert user.run(f"kubectl exec -i client -- {get_nodes} <{file}") == f"node/{node}\n"
    user.run("kind delete cluster --name other --kubeconfig other")


def test_a_zone_that_a_script_appends_to_the_corefile_is_served(user: User) -> None:
    (user.home / "zone").write_text(ZONE)
    user.run("""
        kubectl -n kube-system get configmap/coredns -ojsonpath={.data.Corefile} >Corefile
        cat zone >>Corefile
        kubectl create configmap coredns --from-file=Corefile --dry-run=client -oyaml |
            kubectl -n kube-system apply -f -""")
    look_up = "kubectl exec client -- nslookup -type=a {} || true"
    until(lambda: "192.0.2.7" in user.run(look_up.format("www.example.test.")))
    address = user.run("kubectl get service/kubernetes -ojsonpath={.spec.clusterIP}")
    answer = user.run(look_up.format("kubernetes.default.svc.cluster.local."))
    assert answer.split()[-1] == address
