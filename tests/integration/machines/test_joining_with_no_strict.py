"""Machines and nodes that join a cluster with --no-strict get that setting too."""

import json

import pytest

from pybernetes.client import kubeconfig
from pybernetes.services.proxy import config as proxy_config
from tests.support.machines.clusters import form_cluster


@pytest.mark.timeout(240)
def test_a_machine_that_joins_inherits_it(lab):
    server = lab.add("one")
    worker = lab.add("two")
    form_cluster([server], [worker], "--no-strict")
    assert not json.loads(worker.pybernetes("status", "--json"))["strict"]


def test_a_bootstrap_kubeconfig_gives_it_to_the_node_agent_and_the_proxy(lab):
    server = lab.add("one")
    server.pybernetes("up", "--no-strict", "--runtime=process", f"--api-address={server.address}")
    path = server.directory / "join.kubeconfig"
    path.write_text(server.pybernetes("token"))
    assert dict(kubeconfig.node_settings(path))["strict"].lower() == "false"
    assert not proxy_config.with_node_settings(proxy_config.Config(kubeconfig=path)).strict
