"""The commands name a file system on which containers cannot work, with a fix that does.

bindfs stands in for NFS 3: it refuses chown, and has no extended attributes.
"""

import json
import os
import re
from contextlib import contextmanager

import pytest

from tests.support.image_layers import archive, busybox
from tests.support.local_cluster import PYBERNETES, attempt, run
from tests.support.rootless_user import NO_USER_NAMESPACES, create, rootless_user

pytestmark = [pytest.mark.timeout(300), pytest.mark.needs("root", "busybox", "bindfs")]

WAIT_S = 120
NOEXEC = ("mount", "--bind", "-o", "noexec")
NOSUID = ("mount", "--bind", "-o", "nosuid")
LIKE_NFS = ("bindfs", "--chown-deny", "--chgrp-deny", "--xattr-none")
IGNORES_CHOWN = ("bindfs", "--chown-ignore")
ALLOWS_ALL = ("bindfs",)

IN_VOLUMES = ("warning", "fsGroup and chown fail in volumes")
NOT_STORED = ("warning", "images cannot be stored, or lose their owners")
OWNERS_LOST = ("warning", "the files of images lose their owners")


@pytest.fixture
def user():
    with rootless_user() as user:
        yield user


@contextmanager
def remounted(directory, command):
    if command[0] == "bindfs" and not os.path.exists("/dev/fuse"):
        pytest.skip("the kernel has no FUSE")
    run(*command, directory, directory)
    try:
        yield
    finally:
        run("umount", "--lazy", directory)


def prefix_for(user, mode):
    """Return what precedes a command that finds no Docker, and runs containers in this mode."""
    env = ("env", f"DOCKER_HOST=unix://{user.home}/no-docker")
    if mode == "root":
        return (*env, f"PYBERNETES_DATA_DIR={user.home}/data", "PYBERNETES_IMAGE_STORE=private")
    if mode == "traced":
        return (*user.prefix, *env, *NO_USER_NAMESPACES)
    if mode == "single ID":
        user.set_subordinate_ids(0)
    return (*user.prefix, *env)


def failed_checks(prefix):
    checks = json.loads(attempt(*prefix, PYBERNETES, "doctor", "--json").stdout)["checks"]
    return [check for check in checks if check["name"] == "filesystem" and check["status"] != "ok"]


def with_own_var_tmp(prefix):
    """Keep what a pasted fix creates off the host."""
    script = 'mount -t tmpfs none /var/tmp && exec "$@"'
    return ("unshare", "--mount", "sh", "-c", script, "sh", *prefix)


@pytest.mark.parametrize(
    ("mount", "mode", "expected"),
    [
        (NOEXEC, "root", [("warning", "programs in volumes cannot run")]),
        (NOEXEC, "traced", [("error", "pods cannot start from an image")]),
        (NOSUID, "rootless", []),
        (LIKE_NFS, "root", [IN_VOLUMES, NOT_STORED]),
        pytest.param(LIKE_NFS, "rootless", [IN_VOLUMES, OWNERS_LOST], marks=pytest.mark.core),
        (LIKE_NFS, "single ID", []),
        (LIKE_NFS, "traced", [("warning", "fsGroup and chown have no effect"), OWNERS_LOST]),
        (IGNORES_CHOWN, "rootless", [IN_VOLUMES, OWNERS_LOST]),
        (ALLOWS_ALL, "rootless", []),
    ],
)
def test_doctor_reports_what_fails_in_this_mode_and_leaves_nothing(user, mount, mode, expected):
    # Every command caches bytecode here if the installation has none.
    run("mkdir", user.home / "cache", prefix=user.prefix)
    files_before = sorted(user.home.iterdir())
    with remounted(user.home, mount):
        checks = failed_checks(prefix_for(user, mode))
    effects = [(check["status"], check["message"].partition(", so ")[2]) for check in checks]
    assert effects == expected
    assert sorted(user.home.iterdir()) == files_before


def test_image_store_on_another_file_system_is_named_alone(user):
    share = user.home / "share"
    run("mkdir", share, prefix=user.prefix)
    with remounted(share, LIKE_NFS):
        (check,) = failed_checks((*prefix_for(user, "rootless"), f"PYBERNETES_IMAGE_STORE={share}"))
    assert check["message"].startswith(f"the image store {share}/65534 is on {share} (fuse")
    assert check["fix"].startswith("export PYBERNETES_IMAGE_STORE=private && ")


@pytest.mark.parametrize(
    ("mount", "mode", "exit_code", "cause"),
    [
        (NOEXEC, "traced", 0, "mounted with noexec, so RUN cannot start"),
        (LIKE_NFS, "rootless", 0, "does not allow chown, so the files of images lose their owners"),
        (LIKE_NFS, "traced", 1, "has no extended attributes, so a build cannot record owners"),
    ],
)
def test_build_names_the_cause_and_a_fix_that_works(user, mount, mode, exit_code, cause):
    (user.home / "Dockerfile").write_text("FROM scratch\nCOPY --chown=5 Dockerfile /\n")
    store_env = ("env", f"PYBERNETES_IMAGE_STORE={user.home}/store")
    prefix = with_own_var_tmp((*prefix_for(user, mode), *store_env))
    build = f"{PYBERNETES} build --output image.tar ."
    with remounted(user.home, mount):
        first = attempt(*prefix, "sh", "-c", build)
        fix = re.search(rf"{cause}\. Fix: (.*)", first.stderr)
        assert fix, first.stderr
        second = attempt(*prefix, "sh", "-c", f"{fix[1]} && {build}")
    assert (first.returncode, second.returncode) == (exit_code, 0)
    assert "Fix:" not in second.stderr


def test_up_and_load_warn_that_owners_are_lost(user):
    (user.home / "box.tar").write_bytes(archive("box:1", busybox()))
    create(user.home / "data", user.networks)
    with remounted(user.home, LIKE_NFS):
        try:
            up_output = user.up("--runtime=process")
            load = attempt(*user.prefix, PYBERNETES, "load", "box.tar")
        finally:
            user.run("down")
    assert load.returncode == 0
    assert load.stderr.startswith(f"Warning: the image store {user.home}/data/images is on ")
    assert load.stderr in up_output


def test_traced_pod_that_cannot_start_names_noexec(user, pyb_factory):
    prefix = prefix_for(user, "traced")
    (user.home / "box.tar").write_bytes(archive("box:1", busybox()))
    container = {"name": "main", "image": "box:1", "command": ["/bin/sh"]}
    spec = {"containers": [container], "restartPolicy": "Never"}
    create(user.home / "data", user.networks)
    with remounted(user.home, NOEXEC):
        up_output = run(*prefix, PYBERNETES, "up", f"--owner={os.getpid()}")
        run(*prefix, PYBERNETES, "load", "box.tar")
        with pyb_factory.existing(user.spec.kubeconfig) as cluster:
            pyb = cluster.in_namespace("default")
            pyb.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec})
            pyb.wait("pod", "a", lambda pod: pod["status"]["phase"] == "Failed", timeout_s=WAIT_S)
        why = attempt(*user.prefix, PYBERNETES, "why", "--json", "pod/a")
    assert "mounted with noexec, so pods cannot start from an image. Fix: " in up_output
    (finding,) = json.loads(why.stdout)["findings"]
    assert finding["evidence"][0].endswith("its file system is mounted with noexec")
    assert finding["next"].endswith("pybernetes doctor")
