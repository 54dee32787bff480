"""`--docker-login` of `up` and `join`."""

import pytest

from pybernetes.cli import main
from pybernetes.cluster.plan import listeners, processes
from pybernetes.cluster.spec import ClusterSpec, load, save
from pybernetes.cluster.spec_changes import reconcile


@pytest.mark.core
@pytest.mark.parametrize("command", [["up"], ["join", "host"]])
def test_the_file_defaults_to_the_one_that_docker_uses(command, tmp_path, monkeypatch):
    def parsed(*flags):
        return main.build_parser().parse_args([*command, *flags]).docker_login

    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("DOCKER_CONFIG", raising=False)
    assert (parsed(), parsed("--docker-login=")) == (None, "")
    assert parsed("--docker-login") == f"{tmp_path}/.docker/config.json"
    monkeypatch.setenv("DOCKER_CONFIG", f"{tmp_path}/other")
    assert parsed("--docker-login") == f"{tmp_path}/other/config.json"


def test_a_missing_file_is_refused(tmp_path, capsys):
    assert main.main(["up", f"--data-dir={tmp_path}", f"--docker-login={tmp_path}/none"]) == 1
    assert f"--docker-login: {tmp_path}/none is not a file" in capsys.readouterr().err


def test_nodes_get_the_file_at_every_start_until_it_is_unset(tmp_path):
    def flags(*explicit_fields):
        spec = reconcile(load(tmp_path), ClusterSpec(tmp_path), frozenset(explicit_fields))
        return [flag for each in processes(spec) for flag in each.flags if "docker-login" in flag]

    ports = dict.fromkeys(listeners(ClusterSpec(tmp_path)), 1)
    save(ClusterSpec(tmp_path, ports=ports, docker_login="/config.json"))
    assert flags() == ["--docker-login=/config.json"]
    assert flags("docker_login") == []
