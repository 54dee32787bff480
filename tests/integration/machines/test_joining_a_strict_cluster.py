"""Machines and nodes that join a strict cluster are strict too."""

import json

import pytest

from pybernetes.client import kubeconfig
from pybernetes.services.proxy import config as proxy_config
from tests.support.machines.clusters import error_of, form_cluster


@pytest.mark.timeout(240)
def test_a_machine_that_joins_inherits_strict(lab):
    server = lab.add("one")
    worker = lab.add("two")
    form_cluster([server], [worker], "--strict")
    assert json.loads(worker.pybernetes("status", "--json"))["strict"]
    assert "is not possible in a strict cluster" in error_of(worker, "up", "--images=never")


def test_a_bootstrap_kubeconfig_makes_the_node_agent_and_the_proxy_strict(lab):
    server = lab.add("one")
    server.pybernetes("up", "--strict", "--runtime=process", f"--api-address={server.address}")
    path = server.directory / "join.kubeconfig"
    path.write_text(server.pybernetes("token"))
    assert dict(kubeconfig.node_settings(path))["strict"].lower() == "true"
    assert proxy_config.with_node_settings(proxy_config.Config(kubeconfig=path)).strict
