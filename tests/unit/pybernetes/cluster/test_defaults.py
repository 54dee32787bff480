"""The default settings, and the choices that are independent of each other."""

from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.cluster import node_networks
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.cluster.spec_changes import reconcile
from pybernetes.cluster.validation import validate
from pybernetes.operations.backup.takeover import restored_spec
from pybernetes.operations.machines.control_plane_files import WORKER_SETTINGS
from pybernetes.operations.nodes.joining import node_settings

ROOTLESS = ClusterSpec(Path("/data"), privileged=False)


def up(saved, **flags):
    spec = reconcile(saved, replace(ROOTLESS, **flags), frozenset(flags))
    validate(spec)
    return spec


def test_a_new_cluster_is_strict_and_has_images_and_networks():
    spec = up(None)
    assert (spec.strict, spec.is_rootless_full, node_networks.are_possible(spec)) == (True,) * 3


@pytest.mark.parametrize(
    "flags",
    [{"strict": False}, {"images": "never"}, {"images": "auto"}, {"rootless_network": "host"}],
)
def test_a_choice_changes_no_other_setting_and_is_remembered(flags):
    assert up(up(None, **flags)) == replace(ROOTLESS, **flags)
    assert up(up(None), **flags) == replace(ROOTLESS, **flags)


def test_a_runtime_that_cannot_isolate_rootless_pods_is_refused():
    with pytest.raises(ClusterError, match="--runtime cri without root cannot give pods their own"):
        up(None, runtime="cri")


def test_fake_pods_need_no_network_until_they_become_real():
    fake = up(None, runtime="fake")
    assert not fake.has_rootless_network
    assert up(fake, runtime="process").is_rootless_full
    assert restored_spec(fake, up(None, runtime="process"), {}).is_rootless_full


def test_machines_and_nodes_that_join_get_no_strict_too():
    spec = ClusterSpec(Path("/data"), strict=False)
    assert {"strict", "images"} <= {*WORKER_SETTINGS}
    assert node_settings(spec, "10.244.201.0/24")["strict"].lower() == "false"
