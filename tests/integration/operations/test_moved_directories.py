"""A data directory that is moved or copied uses its own volumes, or is refused."""

import json
import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest

from pybernetes.engine.container import Container
from tests.support.local_cluster import run
from tests.support.waiting import until

from .test_copies import Cluster

pytestmark = [
    pytest.mark.invariant,
    pytest.mark.needs("kubectl", "busybox", "root"),
    pytest.mark.timeout(300),
]


def copied(stack: ExitStack, original: Cluster, directory: Path) -> Cluster:
    """Copy the files of a cluster, but not its mounts."""
    source = original.local.data_dir
    mounts = [x for x in run("findmnt", "-rno", "TARGET").split() if x.startswith(f"{source}/")]
    files = " ".join(f"--exclude=.{each.removeprefix(str(source))}" for each in mounts)
    directory.mkdir()
    run("sh", "-c", f"tar -cC {source} {files} . | tar -xC {directory}")
    return Cluster(stack, directory)


def read(cluster: Cluster) -> str:
    return until(lambda: cluster.shell("cat /data/note"), ignoring=(AssertionError,))


def stopped_writer(stack: ExitStack, directory: Path, runtime: str) -> Cluster:
    cluster = Cluster(stack, directory).prepare(f"--runtime={runtime}", "--images=always", mib=0)
    cluster.shell("echo -n first >/data/note; : >/data/stop")
    return cluster


def network_of(cluster: Cluster) -> tuple[str, str]:
    routes = run("ip", "route", "show", "table", "all", "root", cluster.local.spec.service_cidr)
    return routes, run("ip", "-br", "link", "show", "master", cluster.local.spec.bridge)


def test_a_copy_leaves_its_original_alone_and_a_moved_cluster_keeps_its_data(
    tmp_path: Path,
) -> None:
    with ExitStack() as stack:
        original = stopped_writer(stack, tmp_path / "original", "process")
        hot = copied(stack, original, tmp_path / "hot")
        for command in (["up"], ["down"], ["save", tmp_path / "saved"]):
            with pytest.raises(AssertionError, match=f"is a duplicate of {tmp_path}/original"):
                hot.run(*command)
        hot.run("down", "--purge")
        assert original.shell("cat /data/note") == "first"

        original.run("down")
        cold = copied(stack, original, tmp_path / "cold")
        cold.up()
        assert read(cold) == "first"
        cold.shell("echo -n second >/data/note")
        cold.local.kubectl("delete", "pod/data", "pvc/data")
        until(lambda: list(cold.local.data_dir.glob("nodes/*/local-volumes/*")), [])
        cold.run("down")

        moved = Cluster(stack, original.local.data_dir.rename(tmp_path / "moved"))
        moved.up()
        assert read(moved) == "first"
        before = network_of(moved)
        cold.run("down", "--purge")
        assert (network_of(moved), original.local.data_dir.exists()) == (before, False)

        moved.run("down")
        (volume,) = moved.local.data_dir.glob("nodes/*/local-volumes/*")
        shutil.rmtree(volume.parent)
        moved.up()
        until(lambda: f"{volume} is missing" in json.dumps(moved.local.kubectl_json("get", "ev")))
        assert not volume.exists()


def test_a_copy_without_its_run_directory_leaves_the_pods_of_its_original_alone(
    tmp_path: Path,
) -> None:
    with ExitStack() as stack:
        original = stopped_writer(stack, tmp_path / "original", "process")
        (path,) = original.local.data_dir.glob("nodes/*/pods/*/containers/writer/*")
        copy = copied(stack, original, tmp_path / "copy")
        shutil.rmtree(copy.local.data_dir / "run")
        output = copy.run("down", "--purge")
        assert Container(path).running()
        assert "The duplicate is deleted." in output


@pytest.mark.docker
def test_a_moved_docker_cluster_is_refused_until_it_is_linked(tmp_path: Path) -> None:
    with ExitStack() as stack:
        original = stopped_writer(stack, old := tmp_path / "original", "docker")
        original.run("down")
        copied(stack, original, tmp_path / "copy").run("down", "--purge")
        moved = Cluster(stack, old.rename(tmp_path / "moved"))
        with pytest.raises(AssertionError, match=f"ln -sT {tmp_path}/moved {old}"):
            moved.up()
        old.symlink_to(tmp_path / "moved")
        moved.up()
        assert read(moved) == "first"
