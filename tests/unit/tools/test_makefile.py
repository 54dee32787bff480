"""The number of store members that `make up` and `make demo` ask for."""

import os
import re
from pathlib import Path

import pytest

from tests.support.local_cluster import run
from tests.support.paths import ROOT


@pytest.mark.parametrize(
    ("arguments", "exists", "stores"),
    [
        ("demo", False, ["3"]),
        ("demo", True, []),
        ("demo STORES=1", False, ["1"]),
        ("demo STORES=5", True, ["5"]),
        ("up", False, []),
        ("up", True, []),
        ("up STORES=3", False, ["3"]),
    ],
)
def test_only_the_user_or_a_new_demo_cluster_sets_the_number_of_stores(
    tmp_path: Path, arguments: str, exists: bool, stores: list[str]
) -> None:
    if exists:
        (tmp_path / "cluster.json").touch()
    env = {"PATH": os.environ["PATH"], "PYBERNETES_DATA_DIR": str(tmp_path)}
    commands = run("make", "--dry-run", "-C", ROOT, *arguments.split(), env=env)
    (flags,) = re.findall(r"pybernetes up (.*)", commands)
    assert re.findall(r"--stores (\S*)", flags) == stores
