"""Joining a container's cgroup, with plain files in place of the kernel's."""

import os

import pytest

from pybernetes.engine.shim.setup import cgroups
from pybernetes.engine.spec import ROOT, Spec


def test_command_joins_the_first_process_if_the_containers_cgroup_takes_none(tmp_path):
    (tmp_path / "cgroup.procs").mkdir()  # so that writing fails
    pid = os.getpid()
    for name, pids in {"init.scope": f"7\n{pid}\n", "system.slice": f"{pid}1\n"}.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "cgroup.procs").write_text(pids)
    spec = Spec(ROOT, cgroups=[f"{tmp_path}/cgroup.procs"])
    with pytest.raises(IsADirectoryError):
        cgroups.join(spec, container_pid=None)
    cgroups.join(spec, container_pid=pid)
    written = [path.read_text() for path in sorted(tmp_path.glob("*/cgroup.procs"))]
    assert written == [cgroups.THIS_PROCESS, f"{pid}1\n"]
