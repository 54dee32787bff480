"""A machine records that it is fenced even if its disk is full."""

import resource
from dataclasses import replace

import pytest

from pybernetes.cluster.spec import ClusterError, ClusterSpec, load, save, save_fence
from pybernetes.operations.machines import local


def test_fencing_on_a_full_disk_persists_until_the_machine_rejoins(tmp_path):
    spec = ClusterSpec(data_dir=tmp_path, machine="one")
    save(spec)
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, limits[1]))
    try:
        save_fence(spec, "192.0.2.9:6445", 9)
        save_fence(spec, "192.0.2.10:6445", 10)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert load(tmp_path) == replace(spec, fenced_by="192.0.2.10:6445", fenced_epoch=10)
    with pytest.raises(ClusterError, match=r"pybernetes join 192\.0\.2\.10 --control-plane"):
        local.require_member(load(tmp_path))
    save(rejoined := replace(spec, epoch=10))
    assert load(tmp_path) == rejoined
