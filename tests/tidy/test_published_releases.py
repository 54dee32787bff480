"""The default and the latest release match what Kubernetes published, or say why not."""

import re
import runpy

import pytest

from pybernetes.machinery.releases import DEFAULT, LATEST, NEWEST, Release
from tests.support.paths import ROOT

TOOL = runpy.run_path(str(ROOT / "tools" / "compare_release.py"))


@pytest.fixture(scope="module")
def differences():
    return [text for release in (DEFAULT, NEWEST) for text in TOOL["differences"](release)]


@pytest.mark.core
def test_every_difference_has_a_reason(differences):
    assert [text for text in differences if not TOOL["reason_of"](text)] == []


@pytest.mark.core
def test_every_reason_explains_a_difference(differences):
    patterns = [pattern for each in TOOL["reasons"]().values() for pattern in each]
    assert [one for one in patterns if not any(re.fullmatch(one, d) for d in differences)] == []


@pytest.mark.core
def test_a_missing_feature_shows_in_the_schemas_and_in_discovery():
    lacking = Release(LATEST, (("StorageVersionMigrator", False),))
    found = [text.split(" ", 1)[1] for text in TOOL["differences"](lacking)]
    assert {
        "type api.storagemigration.v1.StorageVersionMigration: missing",
        "resource storagemigration.k8s.io/v1/storageversionmigrations: missing",
    } <= {*found}
    assert not [text for text in found if "StorageVersionMigration." in text or "ns/status" in text]


def test_a_release_without_published_schemas_is_refused(capsys):
    with pytest.raises(SystemExit):
        TOOL["main"](["1.99"])
    assert "kubernetes-validate has no schemas of v1.99.0" in capsys.readouterr().err


def test_gates_are_recorded_by_their_history():
    def gate(name, *specs):
        keys = ("version", "default", "lockToDefault")
        return {"name": name, "versionedSpecs": [dict(zip(keys, s, strict=True)) for s in specs]}

    record = TOOL["gate_record"](
        [
            gate("Old", ("1.20", False, False), ("1.25", True, False), ("1.33", True, True)),
            gate("Conditional", ("1.37", False, False), ("1.37", True, False)),
            gate("New", ("1.37", False, False)),
        ]
    )
    assert record.splitlines()[1:] == ["31+ 33!: Old", "", "37-: Conditional New"]
