"""A container's environment variables and hostname."""

from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import ConfigMap, Pod, ResourceFieldSelector, Secret, Service
from pybernetes.services.nodeagent.core.pods.environment import (
    ConfigError,
    References,
    command,
    environment,
    expand,
    resource_value,
)
from pybernetes.services.nodeagent.core.pods.hosts import kernel_name, name_of
from tests.support.builders import pod_tree

SETTINGS = ConfigMap(data={"A": "b", "file": "text"})
PASSWORD = Secret(data={"key": "c2VjcmV0"})
OBJECTS = References(config_maps={"settings": SETTINGS}, secrets={"password": PASSWORD})


def pod(container: dict[str, Any] | None = None, **spec: Any) -> Pod:
    each = {"name": "main", "image": "app"} | (container or {})
    return msgspec.convert(pod_tree(uid="u", containers=[each], **spec), Pod)


def variables(it: Pod, references: References = OBJECTS) -> dict[str, str]:
    return environment(it, it.spec.containers[0], references, "10.0.0.1", "10.0.0.2")


def test_references_are_expanded_escaped_or_left_alone() -> None:
    assert expand("$(A)-$(B)-$$(A)", {"A": "1"}) == "1-$(B)-$(A)"


def test_variables_come_from_objects_and_fields() -> None:
    it = pod(
        {
            "envFrom": [{"prefix": "P_", "configMapRef": {"name": "settings"}}],
            "env": [
                {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
                {"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "password", "key": "key"}}},
                {"name": "BOTH", "value": "$(IP)/$(KEY)"},
            ],
        }
    )
    found = variables(it)
    assert found["P_A"] == "b"
    assert found["BOTH"] == "10.0.0.2/secret"


def test_a_missing_object_is_an_error_unless_optional() -> None:
    def wants(**more: bool) -> Pod:
        return pod({"envFrom": [{"configMapRef": {"name": "gone", **more}}]})

    with pytest.raises(ConfigError, match='configmap "gone" not found'):
        variables(wants())
    assert variables(wants(optional=True)) == {}


def test_services_of_the_namespace_are_found_in_the_environment() -> None:
    tree = {
        "metadata": {"name": "my-db", "namespace": "default"},
        "spec": {"clusterIP": "10.96.0.7", "ports": [{"name": "sql", "port": 5432}]},
    }
    found = variables(pod(), References(services=(msgspec.convert(tree, Service),)))
    assert found["MY_DB_SERVICE_HOST"] == "10.96.0.7"
    assert found["MY_DB_SERVICE_PORT_SQL"] == "5432"
    assert found["MY_DB_PORT"] == "tcp://10.96.0.7:5432"


@pytest.mark.parametrize(
    ("own", "of_pod", "wanted", "value"),
    [
        ({"limits": {"cpu": "1500m"}}, None, ("limits.cpu", "0"), "2"),
        ({"limits": {"cpu": "1500m"}}, None, ("limits.cpu", "1m"), "1500"),
        ({}, None, ("limits.memory", "1Mi"), "1024"),
        ({}, {"limits": {"memory": "512Mi"}}, ("limits.memory", "1Mi"), "512"),
        ({}, None, ("requests.memory", "1Mi"), "0"),
    ],
)
def test_a_limit_that_is_not_set_reads_as_all_that_there_is(
    own: Any, of_pod: Any, wanted: tuple[str, str], value: str
) -> None:
    spec = {"resources": of_pod} if of_pod else {}
    ref = ResourceFieldSelector(resource=wanted[0], divisor=wanted[1], container_name="main")
    it = pod({"resources": own}, **spec)
    assert resource_value(it, None, ref, {"cpu": "8", "memory": "1Gi"}) == value


def test_a_variable_that_no_program_can_have_is_refused() -> None:
    with pytest.raises(ConfigError, match="'A' holds a NUL byte"):
        variables(pod({"env": [{"name": "A", "value": "a\0b"}]}))


def test_a_pod_is_called_as_it_says() -> None:
    def names(**spec: Any) -> tuple[str, str]:
        it = pod(**spec)
        name = name_of(it, "cluster.local")
        return kernel_name(it, name), name.full

    full = "web.db.default.svc.cluster.local"
    assert names() == ("web", "web")
    assert names(subdomain="db") == ("web", full)
    assert names(subdomain="db", setHostnameAsFQDN=True) == (full, full)
    assert names(hostnameOverride="my.own", subdomain="db") == ("my.own", "my.own")
    assert names(hostname="a" * 62 + "-b") == ("a" * 62,) * 2
    with pytest.raises(ValueError, match="is too long"):
        names(hostname="a" * 40, subdomain="db", setHostnameAsFQDN=True)


def test_nested_references_are_refused_before_they_exhaust_memory() -> None:
    env = [{"name": "V0", "value": "x"}]
    env += [{"name": f"V{i}", "value": f"$(V{i - 1})" * 2} for i in range(1, 64)]
    assert len(variables(pod({"env": env[:18]}))["V17"]) == 128 << 10
    with pytest.raises(ConfigError, match="environment variable V18 expands to more than 128 KiB"):
        variables(pod({"env": env}))
    copies = [{"name": f"C{i}", "value": "$(V17)"} for i in range(50)]
    with pytest.raises(ConfigError, match="environment variables expand to more than 6 MiB"):
        variables(pod({"env": env[:18] + copies}))


@pytest.mark.parametrize(
    ("args", "why"),
    [
        (["-c", "$(BIG)x"], r"args\[1\] expands to more than 128 KiB"),
        (["$(BIG)"] * 50, "elements of args expand to more than 6 MiB"),
    ],
)
def test_arguments_have_the_same_limits(args: list[str], why: str) -> None:
    with pytest.raises(ConfigError, match=why):
        command(pod({"args": args}).spec.containers[0], {"BIG": "x" * (128 << 10)})
