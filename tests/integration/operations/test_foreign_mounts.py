"""No deletion enters what the user has mounted below a cluster's data directory."""

import re
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from pybernetes.engine.host import volume_owners
from pybernetes.linux import mounting
from pybernetes.linux.removal import ForeignMountError, remove_tree
from pybernetes.linux.users import Ids
from pybernetes.pytest import Clusters
from tests.support.data_histories.clusters import Cluster, Refused, user_of
from tests.support.gvisor import in_gvisor
from tests.support.image_layers import archive, busybox
from tests.support.waiting import until, until_logged

pytestmark = [pytest.mark.invariant, pytest.mark.needs("root", "namespaces", "busybox", "kubectl")]


@pytest.fixture
def share(tmp_path):
    """A directory on the clusters' own file system, which every user could empty."""
    share = tmp_path / "share"
    share.mkdir()
    share.chmod(0o777)
    (share / "data").write_text("precious")
    return share


@contextmanager
def cluster_with_volume(mode):
    """Yield a cluster whose pod `one` has a PV, and that PV's directory."""
    with ExitStack() as stack:
        user = user_of(mode, stack)
        cluster = Cluster(user, user.home / "data", is_traced=mode == "traced")
        stack.callback(cluster.purge)
        cluster.up(*user.flags)
        (user.home / "image.tar").write_bytes(archive(user.image("one"), busybox()))
        cluster.run("load", user.home / "image.tar")
        cluster.replace_pod("one")
        assert cluster.starts("one")
        yield cluster, Path(cluster.kubectl("get", "pv", "-o=jsonpath={..local.path}"))


@contextmanager
def bound(source, target):
    target.mkdir()
    mounting.mount(str(source), target, flags=mounting.MS.BIND)
    try:
        yield
    finally:
        mounting.unmount(target)


@pytest.mark.parametrize(
    "mode", [pytest.param("root", marks=pytest.mark.core), "rootless", "traced"]
)
def test_purge_names_a_mount_and_can_be_repeated(mode, share):
    with cluster_with_volume(mode) as (cluster, volume):
        cluster.shell("one", "echo kept >/data/file")
        with bound(share, volume / "data set"), pytest.raises(Refused) as refusal:
            cluster.purge()
        assert f"mounted on {volume}/data set." in str(refusal.value)
        assert (volume / "file").read_text() == "kept\n"
        cluster.purge()
    assert (share / "data").read_text() == "precious"


def test_a_deleted_pv_stays_until_its_mount_is_gone(share):
    with cluster_with_volume("root") as (cluster, volume):
        log = cluster.directory / f"logs/{volume.parents[1].name}.log"
        with bound(share, volume / "dataset"):
            cluster.kubectl("delete", "pod/one", "pvc/one")
            until_logged(log.read_text, f"mounted on {volume}/dataset.")
            assert volume.name in cluster.kubectl("get", "pv")
        until(lambda: cluster.kubectl("get", "pv"), "")
        assert not volume.exists()
    assert (share / "data").read_text() == "precious"


def test_a_mount_keeps_its_owners_when_a_pv_gets_real_ids(tmp_path, share):
    volume = tmp_path / "pv"
    (volume / "own").mkdir(parents=True)
    with bound(share, volume / "own/data set"):
        volume_owners.convert(volume, old=Ids(0, 0), new=Ids(999, 999))
    owners = [path.stat().st_uid for path in (volume / "own", share, share / "data")]
    assert owners == [999, 0, 0]


def close_test_cluster_with_mount(basetemp, share):
    """Return the place of the cluster's directory, as the error names it."""
    clusters = Clusters(basetemp)
    cluster = clusters.in_processes()
    (cluster.spec.data_dir / "dataset").mkdir()
    mounting.mount(str(share), cluster.spec.data_dir / "dataset", flags=mounting.MS.BIND)
    with pytest.raises(ForeignMountError) as refusal:
        clusters.close()
    mount_point = Path(re.search(r"mounted on (.*/dataset)", str(refusal.value))[1])
    mounting.unmount(mount_point)
    remove_tree(mount_point.parent)
    return mount_point.parent


def test_a_test_cluster_with_a_mount_is_taken_from_pytest(tmp_path, share):
    assert not close_test_cluster_with_mount(tmp_path, share).is_relative_to(tmp_path.parent)


def test_a_test_cluster_with_a_mount_is_taken_from_a_basetemp_on_another_mount(tmp_path, share):
    disk = tmp_path / "disk"
    (tmp_path / "content/basetemp").mkdir(parents=True)
    with bound(tmp_path / "content", disk):
        assert close_test_cluster_with_mount(disk / "basetemp", share).parent == disk


@pytest.mark.needs("runsc")
def test_a_mount_that_covers_files_is_not_entered_in_gvisor():
    remove = "from pybernetes.linux.removal import remove_tree; remove_tree('own/top')"
    script = f"""
    cd; mkdir own; mount -t tmpfs none own; mkdir -p own/top/share/covered
    mount -t tmpfs none own/top/share; echo precious >own/top/share/data
    {sys.executable} -c "{remove}" 2>&1 | grep -c 'is mounted on'; cat own/top/share/data
    """
    assert in_gvisor("sh", "-c", script, as_root=True).split() == ["1", "precious"]
