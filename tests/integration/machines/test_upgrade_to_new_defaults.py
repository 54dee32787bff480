"""A cluster of 0.6.0 keeps its settings, until its user asks for the new defaults."""

import json

import pytest

from tests.support.image_layers import archive, busybox, folder, layer
from tests.support.machines.clusters import IMAGE, RUNTIME
from tests.support.rootless_user import rootless_user
from tests.support.waiting import until

from .test_upgrade_from_release import CRD_AND_PVC, NINTH, create, deploy, volume_data

pytestmark = [
    pytest.mark.invariant,
    pytest.mark.needs("busybox", "package-index"),
    pytest.mark.timeout(900),
]

ADVICE = "To get the new defaults"
KEYS = ("strict", "images", "rootless_network", "has_node_networks")
OLD_DEFAULTS = (False, "auto", "host", False)
NEW_DEFAULTS = (True, "always", "isolated", True)


class Installation:
    """Runs `pybernetes` on a machine, as root or as another user."""

    def __init__(self, machine, user, *, is_root):
        self.machine = machine
        self.home = user.home
        # The lab covers parts of /proc, which forbids a user to mount another.
        self._prefix = () if is_root else ("unshare", "--mount-proc", *user.prefix)
        if not is_root:
            machine.kubeconfig = user.home / "data/kubeconfig"

    def run(self, *arguments, bin=None):
        return self.machine.run(*self._prefix, (bin or self.machine.bin) / "pybernetes", *arguments)

    def settings(self):
        content = json.loads(self.machine.kubeconfig.with_name("cluster.json").read_text())
        return tuple(content[key] for key in KEYS)

    def start_database(self, bin):
        """Start a pod that keeps a file in its PVC, and one below its image's VOLUME there."""
        image = self.home / "image.tar"
        layers = busybox(), layer(folder("data", 0o755, 0))
        image.write_bytes(archive(IMAGE, *layers, Env=["PATH=/bin"], Volumes={"/data/db": {}}))
        self.run("load", image, bin=bin)
        create(self.machine, CRD_AND_PVC)
        deploy(self.machine, "db", IMAGE, "exec sleep 3600", pvc="data")
        script = "echo kept >/data/file; mkdir -p /data/db; echo rows >/data/db/table"
        self.machine.kubectl("exec", "deploy/db", "--", "sh", "-ec", script)

    def table(self):
        until(lambda: volume_data(self.machine), "kept\n")
        return self.machine.kubectl("exec", "deploy/db", "--", "cat", "/data/db/table")


@pytest.fixture(params=[True, False], ids=["root", "rootless"])
def installation(lab, request):
    machine = lab.add("one")
    with rootless_user() as user:
        yield Installation(machine, user, is_root=request.param)


@pytest.mark.core
def test_a_default_cluster_keeps_its_settings_and_hears_of_the_new_ones_once(installation, install):
    run = installation.run
    old_bin = install(NINTH)
    saved = installation.home / "saved.tar"
    run("up", RUNTIME, bin=old_bin)
    installation.start_database(old_bin)
    deploy(installation.machine, "on-host", "not-loaded", "exec sleep 3600")
    run("save", saved, bin=old_bin)

    assert ADVICE in run("up")
    run("down")
    assert ADVICE not in run("up")
    assert (installation.settings(), installation.table()) == (OLD_DEFAULTS, "rows\n")
    in_host_program = ("kubectl", "exec", "deploy/on-host", "--", "true")
    until(lambda: installation.machine.attempt(*in_host_program).returncode, 0)

    run("down")
    run("up", "--strict")
    assert installation.settings() == NEW_DEFAULTS
    until(lambda: volume_data(installation.machine), "kept\n")
    run("down", "--purge")

    assert ADVICE in run("up", "--from", saved)
    assert (installation.settings(), installation.table()) == (OLD_DEFAULTS, "rows\n")
    run("down", "--purge")


def test_a_strict_cluster_has_the_new_defaults_already(installation, install):
    old_bin = install(NINTH)
    installation.run("up", RUNTIME, "--strict", bin=old_bin)
    installation.start_database(old_bin)

    assert ADVICE not in installation.run("up")
    assert (installation.settings(), installation.table()) == (NEW_DEFAULTS, "rows\n")
    installation.run("down", "--purge")
