"""The images that a release has built outlast an upgrade, as do its volumes and saved archives."""

import json

import pytest

from tests.support.gvisor import AS_NOBODY
from tests.support.image_layers import busybox
from tests.support.machines.clusters import IMAGE, RUNTIME, busybox_archive
from tests.support.rootless_user import rootless_user
from tests.support.unprivileged import IMITATED
from tests.support.waiting import until

from .test_upgrade_from_release import EIGHTH, NINTH, SEVENTH

pytestmark = [
    pytest.mark.invariant,
    pytest.mark.needs("busybox", "package-index"),
    pytest.mark.timeout(900),
]

DOCKERFILE = f"""
FROM {IMAGE}
WORKDIR /app
COPY --chown=999:999 --chmod=600 greeting /app/greeting
RUN echo built >/app/log && busybox chown 999 /app/log
USER 999
"""
VISIT = "echo visit >>/data/visits; cat /app/greeting /app/log /data/visits; echo >>/app/log; id -u"
CLAIM = {
    "apiVersion": "v1",
    "kind": "PersistentVolumeClaim",
    "metadata": {"name": "data"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}


def pod(name, image):
    main = {
        "name": "main",
        "image": image,
        "command": ["sleep", "3600"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    spec = {
        "containers": [main],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        "securityContext": {"fsGroup": 2000},
        "terminationGracePeriodSeconds": 0,
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


@pytest.mark.parametrize(
    "mode", ["root", "rootless", pytest.param("traced", marks=pytest.mark.core)]
)
@pytest.mark.parametrize("release", [SEVENTH, EIGHTH, NINTH])
def test_a_built_image_and_a_volume_outlast_an_upgrade_and_a_copy(lab, install, release, mode):
    machine = lab.add("one")
    old_bin = install(release)
    with rootless_user() as user:
        prefix = {
            "root": (),
            # The lab covers parts of /proc, which forbids a user to mount another.
            "rootless": ("unshare", "--mount-proc", *user.prefix),
            "traced": (*IMITATED, *AS_NOBODY, *user.prefix[user.prefix.index("env") :]),
        }[mode]
        if mode != "root":
            machine.kubeconfig = user.home / "data/kubeconfig"

        def pybernetes(*arguments, bin=machine.bin):
            return machine.run(*prefix, bin / "pybernetes", *arguments)

        def create(tree):
            machine.kubectl("create", "-f", "-", stdin=json.dumps(tree))

        def assert_visit(name, *, visits):
            until(
                lambda: machine.attempt("kubectl", "exec", name, "--", "sh", "-c", ":").returncode,
                0,
            )
            words = machine.kubectl("exec", name, "--", "sh", "-ec", VISIT).split()
            assert words == ["hello", "built", *["visit"] * visits, "999"]

        def container_id():
            return machine.kubectl("get", "pod/old", "-o=jsonpath={..containerID}")

        context = user.home / "context"
        context.mkdir()
        (context / "Dockerfile").write_text(DOCKERFILE)
        (context / "greeting").write_text("hello\n")
        base = user.home / "busybox.tar"
        base.write_bytes(busybox_archive())
        saved = user.home / "saved.tar"
        pybernetes("up", "--images=always", bin=old_bin)
        pybernetes("load", base, bin=old_bin)
        pybernetes("build", "--tag=app:1", context, bin=old_bin)
        create(CLAIM)
        create(pod("old", "app:1"))
        assert_visit("old", visits=1)
        pybernetes("save", saved, bin=old_bin)
        old_container = container_id()

        assert "The package has changed" in pybernetes("up")
        assert_visit("old", visits=2)
        assert container_id() == old_container
        create(pod("new", "app:1"))
        assert_visit("new", visits=3)

        pybernetes("build", "--tag=app:2", context)
        create(pod("rebuilt", "app:2"))
        assert_visit("rebuilt", visits=4)

        pybernetes("down")
        pybernetes("up")
        assert_visit("old", visits=5)
        pybernetes("down", "--purge")

        pybernetes("up", "--from", saved)
        assert_visit("old", visits=2)
        pybernetes("down", "--purge")


@pytest.mark.parametrize("release", [EIGHTH, pytest.param(NINTH, marks=pytest.mark.core)])
def test_an_image_that_was_built_without_a_cluster_outlasts_an_upgrade(lab, install, release):
    machine = lab.add("one")
    context = machine.directory / "context"
    context.mkdir()
    (context / "root.tar").write_bytes(busybox())
    (context / "Dockerfile").write_text("FROM scratch\nADD root.tar /\nENV PATH=/bin WORD=kept\n")
    machine.pybernetes("build", "--tag=own:1", context, bin=install(release))

    assert "own:1" in machine.pybernetes("images")
    machine.pybernetes("up", RUNTIME, "--images=always")
    machine.pybernetes("load", "own:1")
    machine.kubectl(
        "run", "own", "--image=own:1", "--restart=Never", "--", "sh", "-c", "echo $WORD"
    )
    until(lambda: machine.attempt("kubectl", "logs", "own").stdout, "kept\n")
