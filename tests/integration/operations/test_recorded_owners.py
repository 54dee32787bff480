"""A pod sees the same owners and modes with and without the tracer, and when its files move."""

import json
import os
import shutil
import struct
from contextlib import ExitStack
from dataclasses import replace

import pytest

from pybernetes.linux.ownership_records import PREFIX, STAT
from tests.support.data_histories.clusters import Cluster, user_of
from tests.support.image_layers import Entry, archive, busybox, folder, layer, link
from tests.support.rootless_user import NOBODY

pytestmark = [
    pytest.mark.invariant,
    pytest.mark.needs("kubectl", "busybox", "root"),
    pytest.mark.timeout(600),
]

IMAGE = "localhost:1/owners:dev"
CAPABILITY = "security.capability"
NET_RAW = struct.pack("<5I", 0x2000001, 1 << 13, 0, 0, 0)
LAYERS = (
    layer(
        *(link(f"bin/{name}", "busybox") for name in ("chmod", "chown", "find", "ln", "mkdir")),
        folder("t/home", 0o550, 999),
        Entry("t/shadow", mode=0, owner=42),
        Entry("t/removed"),
        Entry("t/ping", mode=0o4711, xattrs={CAPABILITY: NET_RAW.decode()}),
    ),
    layer(Entry("t/home/file", mode=0o400, owner=999), Entry("t/.wh.removed")),
)
WRITE = """
cd /data; mkdir d; echo text >d/file; ln d/file d/hard; ln -s file d/link; echo >ping; echo >forged
chown -h 999:998 d d/file d/link; chmod 4111 d/file; chmod 500 d; chown 7:8 forged; chmod 644 forged
"""
STORED = "find /t /data -exec stat -c '%n %u:%g %a' {} +"
OF_POD = "stat -Lc '%n %u:%g %a' /empty /memory /sub /files /files/a /files/a/name /files/token"


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def manifest(*, has_image=False, **security):
    name = {"path": "a/name", "mode": 0o400, "fieldRef": {"fieldPath": "metadata.name"}}
    sources = [{"downwardAPI": {"items": [name]}}, {"serviceAccountToken": {"path": "token"}}]
    volumes = {
        "data": {"persistentVolumeClaim": {"claimName": "one"}},
        "empty": {"emptyDir": {}},
        "memory": {"emptyDir": {"medium": "Memory"}},
        **({"image": {"image": {"reference": IMAGE}}} if has_image else {}),
        "files": {"projected": {"sources": sources}},
    }
    mounts = [{"name": each, "mountPath": f"/{each}"} for each in volumes]
    mounts.append({"name": "empty", "mountPath": "/sub", "subPath": "a/b"})
    container = {"name": "main", "image": IMAGE, "command": ["sleep", "900"]}
    pod = {
        "containers": [{**container, "volumeMounts": mounts}],
        "volumes": [{"name": name, **each} for name, each in volumes.items()],
        "securityContext": security,
        "terminationGracePeriodSeconds": 0,
    }
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    items = [
        {"apiVersion": "v1", "kind": kind, "metadata": {"name": "one"}, "spec": spec}
        for kind, spec in (("PersistentVolumeClaim", claim), ("Pod", pod))
    ]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


def new(stack, mode, *, is_traced):
    user = user_of(mode, stack)
    cluster = Cluster(user, user.home / "cluster", is_traced)
    stack.callback(cluster.purge)
    return cluster


def start(cluster):
    cluster.up(*cluster.user.flags)
    file = cluster.user.home / "image.tar"
    file.write_bytes(archive(IMAGE, busybox(), *LAYERS, Env=["PATH=/bin"]))
    cluster.run("load", file)


def seen(cluster, script):
    assert cluster.starts("one")
    return sorted(cluster.shell("one", script).splitlines())


def write(cluster):
    cluster.kubectl("apply", "-f-", stdin=manifest())
    seen(cluster, WRITE)
    return seen(cluster, STORED)


def in_volume(cluster, name):
    (path,) = cluster.directory.glob(f"nodes/*/local-volumes/*/{name}")
    return path


def capabilities(path):
    names = (each for each in os.listxattr(path) if each.endswith(CAPABILITY))
    return {name: os.getxattr(path, name)[4:20] for name in names}


def test_a_traced_pod_sees_the_volumes_of_a_root_pod():
    found = []
    for mode in ("root", "traced"):
        with ExitStack() as stack:
            start(cluster := new(stack, mode, is_traced=mode == "traced"))
            found.append(lines := [])
            for security in ({}, {"runAsUser": 1000}, {"runAsUser": 1000, "fsGroup": 2000}):
                cluster.kubectl("delete", "pod", "one", "--ignore-not-found")
                cluster.kubectl("apply", "-f-", stdin=manifest(has_image=True, **security))
                lines += seen(cluster, f"{OF_POD} /data /image/t/*; mkdir /image/x || echo refused")
    assert found[1] == found[0]
    assert {"/files/token 1000:0 600", "/sub 0:2000 2777", "refused"} < set(found[0])


def test_owners_survive_copies_between_all_modes(stack):
    start(cluster := new(stack, "root", is_traced=False))
    wanted = write(cluster)
    assert {"/t/home 999:999 550", "/t/shadow 42:42 0", "/data/d/hard 999:998 4111"} < set(wanted)
    os.setxattr(in_volume(cluster, "ping"), CAPABILITY, NET_RAW)
    os.setxattr(in_volume(cluster, "forged"), STAT, b"0:0:0644")
    os.setxattr(in_volume(cluster, "forged"), PREFIX + CAPABILITY, NET_RAW)
    for mode, is_traced in (("traced", True), ("rootless", False), ("root", True), ("root", False)):
        copy = new(stack, mode, is_traced=is_traced)
        cluster.run("save", saved := cluster.user.home / "saved.tar")
        cluster.purge()
        os.chown(file := shutil.copy(saved, copy.user.home), NOBODY, NOBODY)
        (cluster := copy).up(f"--from={file}")
        assert seen(cluster, STORED) == wanted, (mode, is_traced)
        (program,) = cluster.user.home.glob(".local/share/pybernetes/images/layers/*/t/ping")
        for each in (program, in_volume(cluster, "ping")):
            assert capabilities(each) == {PREFIX * is_traced + CAPABILITY: NET_RAW[4:]}
        assert not capabilities(in_volume(cluster, "forged"))


@pytest.mark.parametrize(
    ("mode", "has_ids"),
    [pytest.param("rootless", True, marks=pytest.mark.core), ("rootless", False), ("root", True)],
)
def test_a_traced_cluster_becomes_isolated_with_down_and_up(stack, mode, has_ids):
    isolated = new(stack, mode, is_traced=False)
    if not has_ids:
        (isolated.user.home / "ranges").write_text("")
    prefix = isolated.user.prefix
    user = replace(isolated.user, prefix=prefix[prefix.index("setpriv") if mode != "root" else 0 :])
    start(traced := Cluster(user, isolated.directory, is_traced=True))
    wanted = write(traced)
    assert {"/t/home 999:999 550", "/data/d/link 999:998 777"} < set(wanted)
    traced.run("down")
    isolated.up()
    if not has_ids:
        wanted = [f"{name} 0:0 {mode}" for name, _, mode in map(str.split, wanted)]
    assert seen(isolated, STORED) == wanted
    assert isolated.shell("one", "cat /proc/1/comm /data/d/file") == "sleep\ntext\n"
    assert not os.listxattr(in_volume(isolated, "d"))
