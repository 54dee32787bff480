"""A container's environment variables and hostname."""

from itertools import product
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
from pybernetes.services.nodeagent.core.pods.hosts import hosts, kernel_name, name_of
from tests.support.builders import pod_tree

SETTINGS = ConfigMap(data={"A": "b", "file": "text"})
PASSWORD = Secret(data={"key": "c2VjcmV0"})
OBJECTS = References(config_maps={"settings": SETTINGS}, secrets={"password": PASSWORD})


def pod(container: dict[str, Any] | None = None, **spec: Any) -> Pod:
    each = {"name": "main", "image": "app"} | (container or {})
    return msgspec.convert(pod_tree(uid="u", containers=[each], **spec), Pod)


def variables(subject: Pod, references: References = OBJECTS) -> dict[str, str]:
    return environment(subject, subject.spec.containers[0], references, "10.0.0.1", "10.0.0.2")


def test_variable_references_are_expanded_escaped_or_kept() -> None:
    assert expand("$(A)-$(B)-$$(A)", {"A": "1"}) == "1-$(B)-$(A)"


def expanded_by_character(text: str) -> str:
    """The documented rule, for the variable A."""
    if text.startswith("$$"):
        return "$" + expanded_by_character(text[2:])
    if text.startswith("$(") and ")" in text:
        reference, _, rest = text.partition(")")
        return ("1" if reference == "$(A" else f"{reference})") + expanded_by_character(rest)
    return text and text[0] + expanded_by_character(text[1:])


def test_a_reference_ends_at_the_first_closing_bracket() -> None:
    assert expand("$(seq $(A)) $(( $$ + 1 )) $$", {"A": "1"}) == "$(seq $(A)) $(( $$ + 1 )) $"
    for text in map("".join, product("$()A", repeat=6)):
        assert expand(text, {"A": "1"}) == expanded_by_character(text), text


def test_variables_come_from_config_maps_secrets_and_field_refs() -> None:
    subject = pod(
        {
            "envFrom": [{"prefix": "P_", "configMapRef": {"name": "settings"}}],
            "env": [
                {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
                {"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "password", "key": "key"}}},
                {"name": "BOTH", "value": "$(IP)/$(KEY)"},
            ],
        }
    )
    env = variables(subject)
    assert env["P_A"] == "b"
    assert env["BOTH"] == "10.0.0.2/secret"


def test_a_missing_object_is_an_error_unless_optional() -> None:
    def with_env_from(**options: bool) -> Pod:
        return pod({"envFrom": [{"configMapRef": {"name": "gone", **options}}]})

    with pytest.raises(ConfigError, match='configmap "gone" not found'):
        variables(with_env_from())
    assert variables(with_env_from(optional=True)) == {}


def test_service_links_are_added_to_the_environment() -> None:
    tree = {
        "metadata": {"name": "my-db", "namespace": "default"},
        "spec": {"clusterIP": "10.96.0.7", "ports": [{"name": "sql", "port": 5432}]},
    }
    env = variables(pod(), References(services=(msgspec.convert(tree, Service),)))
    assert env["MY_DB_SERVICE_HOST"] == "10.96.0.7"
    assert env["MY_DB_SERVICE_PORT_SQL"] == "5432"
    assert env["MY_DB_PORT"] == "tcp://10.96.0.7:5432"


def test_without_service_links_only_the_kubernetes_service_is_added() -> None:
    spec = {"clusterIP": "10.96.0.1", "ports": [{"port": 443}]}
    trees = [
        {"metadata": {"name": name, "namespace": "default"}, "spec": spec}
        for name in ("kubernetes", "kubernetes-dashboard")
    ]
    references = References(services=msgspec.convert(trees, tuple[Service, ...]))
    env = variables(pod(enableServiceLinks=False), references)
    assert [name for name in env if name.endswith("_HOST")] == ["KUBERNETES_SERVICE_HOST"]


@pytest.mark.parametrize(
    ("resources", "pod_level", "selector", "value"),
    [
        ({"limits": {"cpu": "1500m"}}, None, ("limits.cpu", "0"), "2"),
        ({"limits": {"cpu": "1500m"}}, None, ("limits.cpu", "1m"), "1500"),
        ({}, None, ("limits.memory", "1Mi"), "1024"),
        ({}, {"limits": {"memory": "512Mi"}}, ("limits.memory", "1Mi"), "512"),
        ({}, None, ("requests.memory", "1Mi"), "0"),
    ],
)
def test_unset_limit_defaults_to_the_pod_limit_or_node_allocatable(
    resources: Any, pod_level: Any, selector: tuple[str, str], value: str
) -> None:
    spec = {"resources": pod_level} if pod_level else {}
    ref = ResourceFieldSelector(resource=selector[0], divisor=selector[1], container_name="main")
    subject = pod({"resources": resources}, **spec)
    assert resource_value(subject, None, ref, {"cpu": "8", "memory": "1Gi"}) == value


def test_variable_with_a_nul_byte_is_rejected() -> None:
    with pytest.raises(ConfigError, match="'A' holds a NUL byte"):
        variables(pod({"env": [{"name": "A", "value": "a\0b"}]}))


def test_hostname_follows_hostname_subdomain_and_fqdn_settings() -> None:
    def names(**spec: Any) -> tuple[str, str]:
        subject = pod(**spec)
        name = name_of(subject, "cluster.local")
        return kernel_name(subject, name), name.full

    full = "web.db.default.svc.cluster.local"
    assert names() == ("web", "web")
    assert names(subdomain="db") == ("web", full)
    assert names(subdomain="db", setHostnameAsFQDN=True) == (full, full)
    assert names(hostnameOverride="my.own", subdomain="db") == ("my.own", "my.own")
    assert names(hostname="a" * 62 + "-b") == ("a" * 62,) * 2
    with pytest.raises(ValueError, match="is too long"):
        names(hostname="a" * 40, subdomain="db", setHostnameAsFQDN=True)


def test_nested_references_are_rejected_before_they_exhaust_memory() -> None:
    env = [{"name": "V0", "value": "x"}]
    env += [{"name": f"V{i}", "value": f"$(V{i - 1})" * 2} for i in range(1, 64)]
    assert len(variables(pod({"env": env[:18]}))["V17"]) == 128 << 10
    with pytest.raises(ConfigError, match="environment variable V18 expands to more than 128 KiB"):
        variables(pod({"env": env}))
    copies = [{"name": f"C{i}", "value": "$(V17)"} for i in range(50)]
    with pytest.raises(ConfigError, match="environment variables expand to more than 6 MiB"):
        variables(pod({"env": env[:18] + copies}))


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["-c", "$(BIG)x"], r"args\[1\] expands to more than 128 KiB"),
        (["$(BIG)"] * 50, "elements of args expand to more than 6 MiB"),
    ],
)
def test_arguments_have_the_same_expansion_limits(args: list[str], message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        command(pod({"args": args}).spec.containers[0], {"BIG": "x" * (128 << 10)})


def test_pods_that_share_the_host_network_find_the_host_in_their_hosts_file() -> None:
    def lines(*, shares_network: bool) -> list[str]:
        aliased = pod(hostAliases=[{"ip": "192.0.2.1", "hostnames": ["host.k3d.internal"]}])
        name = name_of(aliased, "cluster.local")
        text = hosts(aliased, name, "127.244.1.2", "", shares_network=shares_network)
        return [each for each in text.splitlines() if each.endswith(".internal")]

    assert lines(shares_network=False) == ["192.0.2.1\thost.k3d.internal"]
    assert lines(shares_network=True) == [
        "127.0.0.1\thost.docker.internal",
        "127.0.0.1\thost.minikube.internal",
        "192.0.2.1\thost.k3d.internal",
    ]


@pytest.mark.parametrize(("more", "host"), [([], "[fd00::1]"), (["10.96.0.7"], "10.96.0.7")])
def test_service_links_prefer_an_ipv4_address(more: list[str], host: str) -> None:
    spec = {"clusterIP": "fd00::1", "clusterIPs": ["fd00::1", *more], "ports": [{"port": 80}]}
    tree = {"metadata": {"name": "db", "namespace": "default"}, "spec": spec}
    env = variables(pod(), References(services=(msgspec.convert(tree, Service),)))
    assert env["DB_PORT"] == f"tcp://{host}:80"
