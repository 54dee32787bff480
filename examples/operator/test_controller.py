"""The operator's ordinary test, which passes despite its bugs."""

import sys
from pathlib import Path

from pybernetes.pytest import Pyb

HERE = Path(__file__).parent
SCENARIO = HERE / "scenario"


def test_database_lifecycle(pyb: Pyb) -> None:
    pyb.apply(SCENARIO / "setup")
    pyb.operator([sys.executable, HERE / "controller.py"])

    pyb.apply(SCENARIO / "1-create.yaml")
    pyb.settle()
    assert pyb.get("database", "shop")["status"]["phase"] == "Ready"
    assert [len(pyb.list(kind)) for kind in ("secret", "service", "networkpolicy")] == [1, 1, 1]

    pyb.apply(SCENARIO / "2-make-private.yaml")
    pyb.settle()
    assert pyb.list("networkpolicy") == []

    pyb.delete("database", "shop")
    pyb.settle()
    assert pyb.list("secret") == pyb.list("service") == []
