"""Images of `pybernetes build` that belong to the user, and how `load` finds them."""

import json
import os
import random
import shutil
import subprocess
import uuid
from pathlib import Path

import pytest

from pybernetes.cluster.spec import ClusterSpec, save
from pybernetes.component.clock import SystemClock
from pybernetes.engine.images import built
from pybernetes.engine.images.layer_store import LayerStore
from pybernetes.engine.images.store import Store, StoredImage
from tests.support.builds import images
from tests.support.builds.projects import project_in
from tests.support.image_layers import ARCHITECTURE, Entry, archive, layer
from tests.support.local_cluster import PYBERNETES, LocalCluster, attempt, run
from tests.support.requirements import require_runtime
from tests.support.rootless_user import create

pytestmark = pytest.mark.needs("busybox")

SHOP = "docker.io/library/shop:dev"
OWNED_FILES = (
    "FROM BASE",
    "RUN mkdir -m 2750 /data && chown app:ops /data && rm -r /srv/old",
    "COPY --chown=app --chmod=640 message /data/",
    "CMD stat -c '%n %u:%g %a' /data /data/message; ls /srv; cat /data/message",
)
SHOWN = "/data 1000:50 2750\n/data/message 1000:1001 640\nb.txt\n"


@pytest.fixture
def project(request):
    with project_in(getattr(request, "param", "root")) as each:
        yield each


class Shell:
    """Runs `pybernetes` as the current user, in an empty home, with a one-file context."""

    def __init__(self, home):
        self.home = home
        self.env = os.environ | {
            "PYBERNETES_DATA_DIR": f"{home}/data",
            "PYBERNETES_IMAGE_STORE": f"{home}/store",
            "KUBECONFIG": f"{home}/kubeconfig",
        }
        self.layers = LayerStore(home / "store" / str(os.geteuid()))
        (home / "shop").mkdir()
        (home / "shop/Dockerfile").write_text("FROM scratch\nCOPY message /\n")

    def attempt(self, *arguments):
        return attempt("env", f"--chdir={self.home}", PYBERNETES, *arguments, env=self.env)

    def run(self, *arguments):
        result = self.attempt(*arguments)
        assert result.returncode == 0, result.stderr
        return result

    def build(self, message, *flags, name="shop:dev"):
        (self.home / "shop/message").write_text(message)
        return self.run("build", "-t", name, *flags, "shop")

    def cluster(self, name, **settings):
        """Save a cluster that is down, and return the flag that selects it."""
        save(ClusterSpec(self.home / name, **{"runtime": "process", **settings}))
        return f"--data-dir={self.home / name}"

    def message_in(self, cluster, name=SHOP):
        store = Store(ClusterSpec(self.home / cluster).image_store)
        return (store.layer(store.find(name).layers[0]) / "message").read_text()

    def listed(self, *flags):
        return [line.split()[0] for line in self.run("images", *flags).stdout.splitlines()]


@pytest.fixture
def shell(tmp_path):
    return Shell(tmp_path)


@pytest.mark.core
def test_an_image_is_built_before_its_cluster_exists(shell):
    shell.build("one")
    shell.layers.sweep(keep_bytes=0)  # as a node does under disk pressure
    assert shell.listed() == ["NAME", SHOP]
    cluster = shell.cluster("later")
    assert shell.listed(cluster) == ["NAME"]
    assert shell.run("load", cluster, "shop:dev").stdout == f"Loaded {SHOP}\n"

    shell.run("images", "prune", cluster)
    assert shell.run("images", "prune").stdout.startswith(f"Removed {SHOP}\nFreed ")
    assert shell.listed() == ["NAME"]
    assert shell.message_in("later") == "one"
    assert "is neither a file nor an image" in shell.attempt("load", cluster, "shop:dev").stderr


@pytest.mark.needs("kubectl")
@pytest.mark.parametrize("store", ["shared", "private"])
@pytest.mark.parametrize(
    ("project", "is_full"),
    [("root", True), ("rootless", True), ("rootless", False), ("traced", True)],
    indirect=["project"],
)
def test_a_pod_sees_the_owners_of_a_loaded_image_and_of_one_that_is_built_on_it(
    project, is_full, store, request
):
    project.write(*OWNED_FILES)
    (project.context / "message").write_text("one\n")
    project.run("build", "-t", "shop:dev", project.context)

    data_dir = project.user.home / "data"
    if request.node.callspec.params["project"] != "root":
        create(data_dir, project.user.networks)
    up = ["up", "--runtime=process", f"--owner={os.getpid()}"]
    if not is_full:
        up.append("--images=auto")
    setting = "PYBERNETES_IMAGE_STORE=" + ("private" if store == "private" else "")
    for command in (up, ("images",)):  # the first to use images chooses the store
        run(*project.prefix, setting, PYBERNETES, *command)
    assert (data_dir / "images/shared").exists() == (store == "shared")
    project.write("FROM shop:dev", "RUN echo two >>/data/message")
    project.run("build", "-t", "next:dev", project.context)
    project.run("load", "shop:dev")
    project.run("images", "prune")

    cluster = LocalCluster(data_dir)
    for name, message in (("shop", "one\n"), ("next", "one\ntwo\n")):
        cluster.kubectl("run", name, f"--image={name}:dev", "--restart=Never")
        succeeded = "--for=jsonpath={.status.phase}=Succeeded"
        cluster.kubectl("wait", f"pod/{name}", succeeded, "--timeout=90s")
        shown = SHOWN if is_full else "b.txt\n"  # with --images=auto, a pod has only one user
        assert cluster.kubectl("logs", name).endswith(shown + message)
    project.write("FROM next:dev")
    project.build()
    assert project.image["/data/message"].startswith("1000:1001 640")


@pytest.mark.parametrize("project", ["root", "rootless", "traced"], indirect=True)
def test_a_later_from_finds_the_image_until_prune_frees_every_layer(project):
    project.write("FROM BASE", "RUN echo one >/log && chown app /log")
    project.run("build", "-t", "shop:dev", project.context)
    project.write("FROM shop:dev", "RUN echo two >>/log")
    project.build()
    assert project.image["/log"] == r"1000:0 644 new b'one\ntwo\n'"

    project.run("images", "prune")
    assert project.store.names() == set()


@pytest.mark.parametrize("seed", range(3))
def test_load_delivers_the_last_build_of_a_name_and_no_cluster_loses_an_image(shell, seed):
    rng = random.Random(seed)
    flags = {cluster: shell.cluster(cluster) for cluster in ("first", "second")}
    names = [f"docker.io/library/{name}:dev" for name in ("shop", "cart")]
    last_built = {}
    may_be_gone = set()
    in_clusters = {}
    for step in range(40):
        name = rng.choice(names)
        cluster = rng.choice(list(flags))
        match rng.choice(["build", "build for", "load", "load", "prune", "purge", "reboot"]):
            case "build" | "build for" as action:
                # Some messages recur, so that a build comes from the cache.
                message = last_built[name] = f"message {rng.randrange(4)}"
                may_be_gone.discard(name)
                if action == "build":
                    shell.build(message, name=name)
                else:
                    shell.build(message, flags[cluster], name=name)
                    in_clusters[cluster, name] = message
            case "load":
                result = shell.attempt("load", flags[cluster], name)
                if result.returncode == 0:
                    in_clusters[cluster, name] = last_built[name]
                else:
                    assert name not in last_built or name in may_be_gone, (step, result.stderr)
                    assert "is neither a file nor an image" in result.stderr
            case "prune":
                shell.run("images", "prune", *rng.choice([[], [flags[cluster]]]))
                may_be_gone = set(names)
            case "purge":
                shell.run("down", "--purge", flags[cluster])
                shell.cluster(cluster)
                in_clusters = {key: text for key, text in in_clusters.items() if key[0] != cluster}
            case "reboot" if shell.layers.path.exists():
                (shell.layers.path / "boot").write_text("an earlier boot")
        assert {key: shell.message_in(*key) for key in in_clusters} == in_clusters, step


def test_a_name_of_the_user_keeps_its_last_build_when_that_cluster_is_deleted(shell):
    shell.build("older")
    first = shell.cluster("first")
    second = shell.cluster("second")
    shell.build("newer", first)
    shell.run("down", "--purge", first)
    shell.run("images", "prune", second)
    assert "there is no cluster" in shell.attempt("images", "prune", "--all").stderr
    shell.run("load", second, "shop:dev")
    assert shell.message_in("second") == "newer"


def test_as_names_a_built_image(shell):
    shell.build("one")
    shell.run("load", shell.cluster("cluster"), "shop:dev", "--as=other")
    assert shell.message_in("cluster", "docker.io/library/other:latest") == "one"


def test_a_build_for_a_cluster_changes_no_other_build_and_keeps_no_layer(shell):
    name = "localhost:1/shop:dev"
    first = shell.cluster("first")
    shell.build("one", first, name=name)
    assert shell.listed() == ["NAME"]
    (shell.home / "shop/Dockerfile").write_text(f"FROM {name}\n")
    assert f"pulling {name}" in shell.attempt("build", "-t", "next", "shop").stderr

    shell.run("down", "--purge", first)
    shell.layers.sweep(keep_bytes=0)
    assert shell.layers.names() == set()


def test_a_cluster_with_a_private_store_loads_what_was_built_for_it(shell):
    shell.env["PYBERNETES_IMAGE_STORE"] = "private"
    (shell.home / "shop/message").write_text("")
    refused = shell.attempt("build", "-t", "shop:dev", "shop")
    assert "set PYBERNETES_IMAGE_STORE to a directory" in refused.stderr
    cluster = shell.cluster("private")
    shell.build("one", cluster)
    assert shell.run("load", cluster, "shop:dev").stdout == f"Loaded {SHOP}\n"


def test_the_directory_of_the_context_is_not_taken_for_the_image(shell):
    shell.build("one", name="shop")
    shell.run("load", shell.cluster("cluster"), "shop")
    assert shell.message_in("cluster", "docker.io/library/shop:latest") == "one"


def test_images_and_remove_cover_the_default_cluster_and_the_user(shell):
    shell.build("own")
    shell.cluster("data")
    shell.build("of the cluster")
    assert shell.listed() == ["NAME", SHOP, SHOP]
    shell.run("images", "remove", "shop:dev")
    assert shell.listed() == ["NAME", SHOP]
    removed = shell.run("images", "remove", "shop:dev").stdout
    assert removed == f"Removed {SHOP} from the images built without a cluster\n"
    assert shell.listed() == ["NAME"]


def test_a_damaged_image_is_neither_loaded_nor_replaced_by_a_pull(shell):
    shell.build("one")
    (message,) = shell.home.glob("store/*/layers/*/message")
    message.unlink()
    refused = shell.attempt("load", shell.cluster("cluster"), "shop:dev")
    assert (refused.returncode, "build it again" in refused.stderr) == (1, True), refused.stderr
    (shell.home / "shop/Dockerfile").write_text("FROM shop:dev\n")
    refused = shell.attempt("build", "-t", "next", "shop")
    assert (refused.returncode, "build it again" in refused.stderr) == (1, True), refused.stderr


def test_only_the_newest_images_of_clusters_are_remembered(tmp_path):
    layers = LayerStore(tmp_path)
    for number in range(built.CLUSTER_BUILDS_MAX + 1):
        image = StoredImage(id=f"sha256:{number:064}", layers=(), size_bytes=0, document={})
        built.add_for_cluster(layers, image, [f"shop:{number}"], user_images=None)
    store = built.cluster_builds(layers)
    assert len(list(store.images())) == built.CLUSTER_BUILDS_MAX
    assert built.find("shop:0", [store]) is None


@pytest.mark.docker
def test_the_newer_of_dockers_image_and_ours_is_loaded(shell):
    name = f"docker.io/pybernetes-test/{uuid.uuid4().hex}:dev"
    cluster = shell.cluster("cluster")

    def load():
        note = shell.run("load", cluster, name).stderr
        origin = note.removeprefix(f"Taking {name} from ").split(" (")[0]
        return origin, shell.message_in("cluster", name)

    # Its archive has no time of creation, like a reproducible build. Only the tag is new.
    docker_image = archive(f"{name}-old", layer(Entry("message", b"Docker's")))
    subprocess.run(["docker", "load"], input=docker_image, check=True, capture_output=True)
    try:
        shell.build("ours", name=name)
        run("docker", "tag", f"{name}-old", name)
        assert load() == ("Docker", "Docker's")
        assert "cached" in shell.build("ours", name=name).stderr
        assert load() == ("`pybernetes build`", "ours")
    finally:
        run("docker", "image", "rm", "--force", name, f"{name}-old")


@pytest.mark.parametrize("runtime", [pytest.param("docker", marks=pytest.mark.docker), "cri"])
def test_docker_and_containerd_get_an_image_of_the_user(runtime, shell, request):
    require_runtime(runtime)
    socket = request.getfixturevalue("containerd") if runtime == "cri" else ""
    cluster = shell.cluster("cluster", runtime=runtime, cri_socket=socket)
    name = f"pybernetes-test/{uuid.uuid4().hex}:dev"
    shell.build("one", name=name)
    try:
        assert shell.run("load", cluster, name).stdout.endswith(f"{name}\n")
        shell.run("images", "prune")
        (shell.home / "shop/Dockerfile").write_text(f"FROM {name}\n")
        shell.run("build", cluster, "--output=out.tar", "shop")
        assert images.read(shell.home / "out.tar")["/message"].endswith("b'one'")
    finally:
        if runtime == "docker":
            run("docker", "image", "rm", "--force", name)


PODMAN = """#!/bin/sh
case "$2" in
    inspect) [ "$4" = {name} ] && echo '[{{"Created": "{now}"}}]' ;;
    save) cp "$(dirname "$0")/podman.tar" "$4" ;;
esac
"""


def use_podman(shell, name, message):
    """Put a stand-in for Podman on the PATH, which has just built an image."""
    (shell.home / "podman").write_text(PODMAN.format(name=name, now=SystemClock().now()))
    (shell.home / "podman").chmod(0o755)
    image = archive(f"localhost/{name}", layer(Entry("message", message)))
    (shell.home / "podman.tar").write_bytes(image)
    shell.env["PATH"] = f"{shell.home}:{shell.env['PATH']}"


@pytest.mark.parametrize("runtime", ["process", "cri"])
def test_podmans_image_also_gets_the_name_that_the_user_typed(runtime, shell, request):
    require_runtime(runtime)
    socket = request.getfixturevalue("containerd") if runtime == "cri" else ""
    cluster = shell.cluster("cluster", runtime=runtime, cri_socket=socket)
    use_podman(shell, "shop:dev", b"Podman's")
    loaded = shell.run("load", cluster, "shop:dev").stdout
    assert loaded == f"Loaded localhost/shop:dev\nLoaded {SHOP}\n"
    (shell.home / "shop/Dockerfile").write_text("FROM shop:dev\n")
    shell.run("build", cluster, "--output=out.tar", "shop")
    assert images.read(shell.home / "out.tar")["/message"].endswith('''b"Podman's"''')


@pytest.mark.docker
def test_a_cluster_on_docker_gets_podmans_newer_image_again(shell):
    cluster = shell.cluster("cluster", runtime="docker")
    name = f"pybernetes-test/{uuid.uuid4().hex}:dev"
    try:
        for message in (b"one", b"two"):
            use_podman(shell, name, message)
            shell.run("load", cluster, name)
        run("docker", "image", "save", f"--output={shell.home}/out.tar", name)
    finally:
        run("docker", "image", "rm", "--force", name, f"localhost/{name}")
    assert images.read(shell.home / "out.tar")["/message"].endswith("b'two'")


def test_load_repairs_a_damaged_image_of_a_private_store(shell):
    shell.env["PYBERNETES_IMAGE_STORE"] = "private"
    cluster = shell.cluster("cluster")
    use_podman(shell, "shop:dev", b"one")
    shell.run("load", cluster, "shop:dev")
    shutil.rmtree(*shell.home.glob("cluster/images/layers/*"))
    shell.run("load", cluster, "shop:dev")
    assert shell.message_in("cluster") == "one"


@pytest.mark.needs("kubectl")
def test_load_the_event_and_why_name_the_architecture_of_a_foreign_image(project):
    program = bytearray(Path(shutil.which("busybox")).read_bytes())
    program[18:20] = (22).to_bytes(2, "little")  # the ELF header's machine: s390
    files = layer(Entry("program", bytes(program), mode=0o755))
    project.archive.write_bytes(archive("shop:dev", files, architecture="s390x", Cmd=["/program"]))
    mismatch = f"is for s390x, but this machine is {ARCHITECTURE}"
    project.run("up", "--runtime=process", f"--owner={os.getpid()}")
    assert f"Warning: {SHOP} {mismatch}" in project.run("load", project.archive)

    cluster = LocalCluster(project.user.home / "data")
    cluster.kubectl("run", "shop", "--image=shop:dev")
    looping = "--for=jsonpath={.status.containerStatuses[0].restartCount}=2"
    cluster.kubectl("wait", "pod/shop", looping, "--timeout=90s")
    (finding,) = json.loads(project.attempt("why", "pod/shop", "--json").stdout)["findings"]
    assert finding["evidence"][0] == f'Container image "shop:dev" {mismatch}.'
