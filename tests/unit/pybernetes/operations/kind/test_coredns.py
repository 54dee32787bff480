"""The ConfigMap `coredns` of a new cluster."""

from pybernetes.formats.coredns import Block, Settings, parse
from pybernetes.operations.kind.coredns import config_map


def test_the_corefile_changes_no_default_and_none_of_it_is_ignored() -> None:
    to_the_hosts_servers = Block(forwards={".": ()})
    assert parse(config_map("corp.test")["data"]) == Settings([(".", to_the_hosts_servers)], [])
