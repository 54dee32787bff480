"""What the setting --strict implies and refuses."""

from dataclasses import replace
from pathlib import Path

import pytest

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


def test_strict_implies_full_in_a_new_and_in_an_existing_cluster():
    assert up(None, strict=True).is_rootless_full
    assert up(up(None, images="never"), strict=True).is_rootless_full


def test_strict_is_remembered_until_no_strict_which_keeps_full():
    strict = up(up(None, strict=True), nodes=2)
    ordinary = up(strict, strict=False)
    assert (strict.strict, ordinary.strict, ordinary.is_rootless_full) == (True, False, True)
    assert up(strict, strict=False, images="never").images == "never"


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ({"images": "never"}, "--images never"),
        ({"images": "auto"}, "--images auto"),
        ({"rootless_network": "host"}, "--rootless-network host"),
        ({"runtime": "cri"}, "--runtime cri without root"),
    ],
)
def test_a_contradiction_is_refused_at_once_and_later(flags, message):
    with pytest.raises(ClusterError, match=f"{message} is not possible in a strict cluster"):
        up(None, strict=True, **flags)
    with pytest.raises(ClusterError, match=f"{message} is not possible in a strict cluster"):
        up(up(None, strict=True), **flags)


def test_fake_pods_need_neither_images_nor_networks_until_they_become_real():
    fake = up(None, strict=True, runtime="fake", images="never")
    assert not fake.has_rootless_network
    assert up(fake, runtime="process").is_rootless_full
    assert restored_spec(fake, up(None, runtime="process"), {}).is_rootless_full


def test_machines_and_nodes_that_join_are_strict_too():
    spec = ClusterSpec(Path("/data"), strict=True, images="always")
    assert {"strict", "images"} <= {*WORKER_SETTINGS}
    assert node_settings(spec, "10.244.201.0/24")["strict"].lower() == "true"
