"""Advised commands name the program and the cluster as the user's shell needs them."""

import pytest

from pybernetes.cluster.hints import with_flag
from pybernetes.machinery.host_restrictions import NO_DELEGATION, USE_IMAGES
from pybernetes.operations.doctor.pasting import with_kubectl, with_program
from tests.support.local_cluster import PYBERNETES


def test_a_program_that_is_not_on_the_path_is_named_in_full(monkeypatch):
    monkeypatch.delenv("SUDO_USER", raising=False)
    monkeypatch.setenv("PATH", str(PYBERNETES.parent))
    assert with_program(USE_IMAGES) == USE_IMAGES
    monkeypatch.setenv("PATH", "")
    assert with_program(USE_IMAGES) == f"{PYBERNETES} down && {PYBERNETES} up --images always"
    fix = with_flag(NO_DELEGATION.fix, "--data-dir /rootless")
    assert with_program(fix) == f"sudo {PYBERNETES} up --name root"


@pytest.mark.needs("root")
def test_sudo_is_repeated(monkeypatch):
    monkeypatch.setenv("SUDO_USER", "dev")
    assert (
        with_program(USE_IMAGES)
        == f"sudo {PYBERNETES} down && sudo {PYBERNETES} up --images always"
    )


def test_names_that_contain_kubectl_are_left_alone():
    advice = "Check it's kubectl: {0} -n kubectl get 'role/a; kubectl b' && {0} get pods"
    words = ["kubectl", "--context=a b"]
    assert with_kubectl(advice.format("kubectl"), words) == advice.format("kubectl '--context=a b'")
