import pytest

from pybernetes.contracts.waits import KUBERNETES, SHORT, Waits
from pybernetes.operations.kind import kubelet
from pybernetes.services.nodeagent.core.node.settings import settings_of
from pybernetes.services.nodeagent.node.settings import read_settings


@pytest.mark.parametrize("waits", [KUBERNETES, SHORT], ids=["kubernetes", "short"])
def test_a_patch_starts_from_the_settings_of_an_unpatched_node(waits: Waits) -> None:
    settings, _ = settings_of(kubelet.defaults(waits))
    assert settings == read_settings(None, waits)
