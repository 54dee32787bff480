"""The text of a cluster's systemd unit."""

from pathlib import Path

import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.systemd.unit import format_unit


def test_special_characters_in_paths_are_escaped() -> None:
    lines = format_unit("/my env/%n/python", Path('/a b/%h$HOME"\\')).splitlines()
    assert (
        'ExecStart=":/my env/%%n/python" -P -m pybernetes supervise --systemd'
        ' --data-dir "/a b/%%h$HOME\\"\\\\"'
    ) in lines
    assert [line for line in lines if line.endswith("\\")] == []


@pytest.mark.parametrize(
    ("python", "directory"),
    [("/python", "/a\nUser=x"), ("/python", "/a\udcff"), ("/it's/python", "/a")],
)
def test_a_path_that_systemd_cannot_read_is_refused(python: str, directory: str) -> None:
    with pytest.raises(ClusterError, match="systemd"):
        format_unit(python, Path(directory))
