"""What is derived from the declarations holds for every setting, including a new one."""

from dataclasses import fields, replace
from importlib import import_module

import pytest

from pybernetes.cli import main
from pybernetes.cli.arguments import given_values
from pybernetes.cluster import plan
from pybernetes.cluster.setting_types import Changes, Service
from pybernetes.cluster.settings import SETTINGS, flag_of, format_flags
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load, save
from pybernetes.cluster.spec_changes import reconcile
from pybernetes.component.config import flags_of


def other_value(name):
    """Return a value that parses and is not the default. It need not be valid."""
    default = SETTINGS[name].default
    if name == "kubernetes_version":
        return "1.37"
    if name == "mounts":
        return "/host:/node"
    if isinstance(default, bool):
        return not default
    if isinstance(default, str):
        return "/other"
    return (default or 0) + 2


@pytest.mark.parametrize("name", SETTINGS)
def test_a_flag_of_up_sets_its_setting_and_no_other(name):
    values = {name: other_value(name)}
    arguments = main.build_parser(["up"]).parse_args(["up", *format_flags(values)])
    assert given_values(arguments, SETTINGS) == values


@pytest.mark.sampled
@pytest.mark.parametrize("name", SETTINGS)
def test_a_setting_survives_an_up_without_its_flag(name, tmp_path):
    spec = ClusterSpec(tmp_path, **{name: other_value(name)})
    save(spec)
    assert reconcile(load(tmp_path), ClusterSpec(tmp_path), frozenset()) == spec


@pytest.mark.sampled
@pytest.mark.parametrize("name", SETTINGS)
def test_a_change_is_applied_or_refused_but_never_ignored(name, tmp_path):
    saved = ClusterSpec(tmp_path, etcd_servers="http://etcd:2379")
    desired = replace(saved, **{name: other_value(name)})
    if SETTINGS[name].changes is Changes.NEVER:
        with pytest.raises(ClusterError, match=f"^{flag_of(name)}: .* cannot be changed"):
            reconcile(saved, desired, frozenset([name]))
    else:
        assert reconcile(saved, desired, frozenset([name])) == desired


@pytest.mark.parametrize(
    ("name", "service"),
    [(name, service) for name, setting in SETTINGS.items() for service in setting.passed_to],
)
def test_a_service_gets_and_knows_the_flags_that_are_passed_to_it(name, service: Service, tmp_path):
    spec = ClusterSpec(tmp_path, **{name: other_value(name)})
    spec = replace(spec, ports=dict.fromkeys(plan.listeners(spec), 1))
    package = service.name.lower().replace("_", "")
    flags = {process.program: process.flags for process in plan.processes(spec)}
    assert f"{flag_of(name)}={other_value(name)}" in flags[f"pybernetes-{package}"]

    config = import_module(f"pybernetes.services.{package}.config").Config
    assert flag_of(name) in [flag for option in fields(config) for flag in flags_of(option)]
