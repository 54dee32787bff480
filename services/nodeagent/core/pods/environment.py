"""Computes a container's environment variables and command, and expands `$(NAME)`. Pure.

Source: kubelet, pkg/kubelet/kubelet_pods.go (makeEnvironmentVariables), kubelet_resources.go,
pkg/kubelet/envvars, third_party/forked/golang/expansion.
"""

import base64
import math
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field
from typing import TYPE_CHECKING

from pybernetes.api.core_v1 import (
    ConfigMap,
    Container,
    EnvVar,
    FileKeySelector,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
    ResourceFieldSelector,
    Secret,
    Service,
)
from pybernetes.machinery import quantity
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import cluster_ips

from .env_files import value_of

if TYPE_CHECKING:
    from pybernetes.api.certificates_v1 import ClusterTrustBundle

REFERENCE = re.compile(r"\$(?:(?P<escaped>\$)|\((?P<name>[^)]*)\))")
"""Matches `$$` and `$(NAME)`."""
SUBSCRIPT = re.compile(r"^metadata\.(?P<field>labels|annotations)\['(?P<key>.+)'\]$")
"""Matches a fieldPath such as `metadata.labels['app']`."""
RESOURCE = re.compile(
    r"^(?P<kind>limits|requests)\.(?P<name>cpu|memory|ephemeral-storage|hugepages-.+)$"
)
DEFAULTED_LIMITS = ("cpu", "memory", "ephemeral-storage")
"""Resources whose limit defaults to the node's allocatable."""
EXPANDED_MAX = 128 << 10
"""Maximum length of one value or argument after expansion. Source: Linux, MAX_ARG_STRLEN."""
EXPANDED_TOTAL_MAX = 6 << 20
"""Limit on all variables, and on all arguments: the maximum that Linux passes to a program."""


class ConfigError(Exception):
    """A container's configuration is invalid: CreateContainerConfigError."""


class NotMounted(ConfigError):
    """A volume cannot be mounted yet; the pod's containers wait for it."""

    event = "FailedMount"


class NotMapped(NotMounted):
    """A raw block volume cannot be set up yet."""

    event = "FailedMapVolume"


@dataclass(frozen=True, slots=True)
class TokenKey:
    """The audience and lifetime of a requested service account token."""

    audience: str
    """The token audience; empty means the API server."""
    lifetime_s: int


SourceId = tuple[str, int]
"""The name of a projected volume, and the index of one of its sources."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """A pod certificate's private key and chain, as PEM."""

    key: bytes = field(repr=False)
    chain: bytes


@dataclass(frozen=True, slots=True)
class References:
    """The objects that a pod refers to; None stands for one that does not exist."""

    config_maps: Mapping[str, ConfigMap | None] = field(default_factory=dict)
    secrets: Mapping[str, Secret | None] = field(default_factory=dict)
    services: tuple[Service, ...] = ()
    """The Services that are exposed as environment variables."""
    tokens: Mapping[TokenKey, str] = field(default_factory=dict)
    """Tokens of the pod's service account."""
    trust_bundles: "Sequence[ClusterTrustBundle]" = ()
    certificates: Mapping[SourceId, Credentials | str] = field(default_factory=dict)
    """The content of each podCertificate projection, or why it has none."""
    claims: Mapping[str, PersistentVolumeClaim | None] = field(default_factory=dict)
    persistent_volumes: Mapping[str, PersistentVolume | None] = field(default_factory=dict)
    files: Mapping[tuple[str, str], str] = field(default_factory=dict)
    """Contents of env files, by volume and path."""
    allocatable: Mapping[str, str] = field(default_factory=dict)
    """The node's allocatable resources."""


def environment(
    pod: Pod, container: Container, references: References, host_ip: str, pod_ip: str
) -> dict[str, str]:
    """Return a container's environment. Raises ConfigError for an unresolvable reference.

    Kubernetes: `makeEnvironmentVariables`.
    """
    linked_namespace = None if pod.spec.enable_service_links is False else pod.metadata.namespace
    env = service_variables(references.services, linked_namespace)
    for source in container.env_from:
        if source.config_map_ref is not None:
            map_ref = source.config_map_ref
            data = config_map_data(references, map_ref.name, optional=bool(map_ref.optional))
        elif source.secret_ref is not None:
            secret_ref = source.secret_ref
            data = _secret_texts(references, secret_ref.name, optional=bool(secret_ref.optional))
        else:
            continue
        env |= {source.prefix + key: value for key, value in data.items()}
    total_length = 0
    for variable in container.env:
        value = _variable_value(
            pod, container, variable, references, env, host_ip=host_ip, pod_ip=pod_ip
        )
        if value is not None:
            env[variable.name] = value
            total_length += len(value)
            _check_total_length(total_length, "environment variables")
    if invalid := next((name for name, value in env.items() if "\0" in name + value), None):
        raise ConfigError(f"environment variable {invalid!r} holds a NUL byte")
    return env


def expand(text: str, variables: Mapping[str, str], subject: str = "a value") -> str:
    """Replace $(NAME) by its value; $$ escapes, an unknown name stays as it is.

    Raises ConfigError, which names `subject`, if the text grows beyond EXPANDED_MAX.
    """
    growth = 0  # how many characters the replacements so far have added
    too_long = f"{subject} expands to more than {EXPANDED_MAX >> 10} KiB"

    def replacement(match: re.Match[str]) -> str:
        nonlocal growth
        value = "$" if match["escaped"] else variables.get(match["name"], match[0])
        growth += len(value) - len(match[0])
        # `match.end() + growth` is the length of the output so far. Stop before it gets huge.
        if growth > 0 and match.end() + growth > EXPANDED_MAX:
            raise ConfigError(too_long)
        return value

    # No reference can follow the last ")". The regex is kept away from that tail, where it would
    # scan to the end for each `$(`, in quadratic time.
    head, bracket, tail = text.rpartition(")")
    expanded = REFERENCE.sub(replacement, head + bracket) + tail.replace("$$", "$")
    if growth > 0 and len(expanded) > EXPANDED_MAX:
        raise ConfigError(too_long)
    return expanded


def _expand_words(words: Sequence[str], variables: Mapping[str, str], field_name: str) -> list[str]:
    expanded = []
    total_length = 0
    for index, word in enumerate(words):
        expanded.append(expand(word, variables, f"{field_name}[{index}]"))
        total_length += len(expanded[-1])
        _check_total_length(total_length, f"elements of {field_name}")
    return expanded


def _check_total_length(total_length: int, subject: str) -> None:
    if total_length > EXPANDED_TOTAL_MAX:
        raise ConfigError(f"the {subject} expand to more than {EXPANDED_TOTAL_MAX >> 20} MiB")


def command(container: Container, variables: Mapping[str, str]) -> tuple[list[str], list[str]]:
    """Return the container's command and arguments, expanded. Raises ConfigError.

    Kubernetes: `ExpandContainerCommandAndArgs`.
    """
    return (
        _expand_words(container.command, variables, "command"),
        _expand_words(container.args, variables, "args"),
    )


def probe_command(container: Container, words: Sequence[str]) -> list[str]:
    """Return the command of a probe, expanded with literal values only. Raises ConfigError.

    Kubernetes: `ExpandContainerCommandOnlyStatic`.
    """
    literals = {variable.name: variable.value for variable in container.env}
    return _expand_words(words, literals, "command")


def config_map_data(references: References, name: str, *, optional: bool) -> dict[str, str]:
    """Return a ConfigMap's data. Raises ConfigError if it is required and missing."""
    config_map = references.config_maps.get(name)
    if config_map is None:
        if optional:
            return {}
        raise ConfigError(f'configmap "{name}" not found')
    return dict(config_map.data)


def secret_data(references: References, name: str, *, optional: bool) -> dict[str, bytes]:
    """Return a Secret's decoded data. Raises ConfigError if it is required and missing."""
    secret = references.secrets.get(name)
    if secret is None:
        if optional:
            return {}
        raise ConfigError(f'secret "{name}" not found')
    return {key: base64.b64decode(value) for key, value in secret.data.items()}


def _secret_texts(references: References, name: str, *, optional: bool) -> dict[str, str]:
    """Return `secret_data` as text, in which bytes that are not UTF-8 are preserved."""
    data = secret_data(references, name, optional=optional)
    return {key: value.decode(errors="surrogateescape") for key, value in data.items()}


def field_value(pod: Pod, path: str, host_ip: str, pod_ip: str) -> str:
    """Resolve a fieldRef. Raises ConfigError for an unsupported path.

    Kubernetes: `podFieldSelectorRuntimeValue`.
    """
    meta = pod.metadata
    simple = {
        "metadata.name": meta.name,
        "metadata.namespace": meta.namespace,
        "metadata.uid": meta.uid,
        "spec.nodeName": pod.spec.node_name,
        "spec.serviceAccountName": pod.spec.service_account_name,
        "status.hostIP": host_ip,
        "status.hostIPs": host_ip,
        "status.podIP": pod_ip,
        "status.podIPs": pod_ip,
    }
    if path in simple:
        return simple[path]
    if path in ("metadata.labels", "metadata.annotations"):
        values = meta.labels if path == "metadata.labels" else meta.annotations
        return "\n".join(f'{key}="{_escape(value)}"' for key, value in sorted(values.items()))
    if match := SUBSCRIPT.match(path):
        values = meta.labels if match["field"] == "labels" else meta.annotations
        return values.get(match["key"], "")
    raise ConfigError(f"unsupported fieldPath: {path}")


def resource_value(
    pod: Pod,
    container: Container | None,
    ref: ResourceFieldSelector,
    allocatable: Mapping[str, str],
) -> str:
    """Resolve a resourceFieldRef, divided by its divisor and rounded up.

    An unset limit defaults to the pod-level limit, or else to the node's allocatable.
    """
    if ref.container_name or container is None:
        containers = (*pod.spec.containers, *pod.spec.init_containers)
        container = next((other for other in containers if other.name == ref.container_name), None)
    if container is None:
        raise ConfigError(f"container {ref.container_name} not found")
    match = RESOURCE.match(ref.resource)
    if match is None:
        raise ConfigError(f"unsupported container resource : {ref.resource}")
    name = match["name"]
    is_limit = match["kind"] == "limits"
    amounts = container.resources.limits if is_limit else container.resources.requests
    amount = quantity.parse(amounts.get(name, "0"))
    if not amount and is_limit and name in DEFAULTED_LIMITS:
        pod_limits = pod.spec.resources.limits if pod.spec.resources else {}
        amount = quantity.parse(pod_limits.get(name) or allocatable.get(name, "0"))
    divisor = quantity.parse(ref.divisor or "1") or quantity.parse("1")
    return str(math.ceil(amount / divisor))


def _variable_value(
    pod: Pod,
    container: Container,
    variable: EnvVar,
    references: References,
    earlier_variables: Mapping[str, str],
    *,
    host_ip: str,
    pod_ip: str,
) -> str | None:
    """Return a variable's value; None if its optional source is missing."""
    source = variable.value_from
    if source is None:
        return expand(variable.value, earlier_variables, f"environment variable {variable.name}")
    if source.field_ref is not None:
        return field_value(pod, source.field_ref.field_path, host_ip, pod_ip)
    if source.resource_field_ref is not None:
        ref = source.resource_field_ref
        return resource_value(pod, container, ref, references.allocatable)
    if source.config_map_key_ref is not None:
        map_ref = source.config_map_key_ref
        texts = config_map_data(references, map_ref.name, optional=bool(map_ref.optional))
        where = f"ConfigMap {pod.metadata.namespace}/{map_ref.name}"
        return _look_up(texts, map_ref.key, where, optional=bool(map_ref.optional))
    if source.secret_key_ref is not None:
        secret_ref = source.secret_key_ref
        texts = _secret_texts(references, secret_ref.name, optional=bool(secret_ref.optional))
        where = f"Secret {pod.metadata.namespace}/{secret_ref.name}"
        return _look_up(texts, secret_ref.key, where, optional=bool(secret_ref.optional))
    if source.file_key_ref is not None:
        return _file_value(source.file_key_ref, references)
    raise ConfigError(f"environment variable {variable.name}: unsupported source")


def _file_value(ref: FileKeySelector, references: References) -> str | None:
    text = references.files.get((ref.volume_name, ref.path))
    if text is None:  # even if the reference is optional
        raise ConfigError(f"couldn't parse env file: {ref.volume_name}/{ref.path} does not exist")
    try:
        value = value_of(text, ref.key) or None  # an empty value counts as missing
    except ValueError as error:
        raise ConfigError(f"couldn't parse env file: {error}") from error
    if value is None and not ref.optional:
        where = f"{ref.volume_name}/{ref.path}"
        raise ConfigError(f'environment variable key "{ref.key}" not found in file "{where}"')
    return value


def _look_up(data: Mapping[str, str], key: str, where: str, *, optional: bool) -> str | None:
    if key in data:
        return data[key]
    if optional:
        return None
    raise ConfigError(f"couldn't find key {key} in {where}")


def _escape(value: str) -> str:
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def service_variables(services: Iterable[Service], namespace: str | None) -> dict[str, str]:
    """Return the variables for the `kubernetes` Service, and for the Services of `namespace`.

    `namespace` is None if the pod has disabled service links.

    Kubernetes: `getServiceEnvVarMap`, `FromServices`.
    """
    variables: dict[str, str] = {}
    for service in services:
        meta = service.metadata
        ip = cluster_ips.preferred(service.spec.cluster_ip, service.spec.cluster_ips)
        is_api_service = meta.namespace == "default" and meta.name == "kubernetes"
        if ip in ("", "None") or not (meta.namespace == namespace or is_api_service):
            continue
        prefix = meta.name.upper().replace("-", "_")
        ports = service.spec.ports
        if not ports:
            continue
        variables[f"{prefix}_SERVICE_HOST"] = ip
        variables[f"{prefix}_SERVICE_PORT"] = str(ports[0].port)
        first_protocol = ports[0].protocol.lower() or "tcp"
        host = f"[{ip}]" if ":" in ip else ip
        variables[f"{prefix}_PORT"] = f"{first_protocol}://{host}:{ports[0].port}"
        for port in ports:
            protocol = port.protocol or "TCP"
            if port.name:
                port_name = port.name.upper().replace("-", "_")
                variables[f"{prefix}_SERVICE_PORT_{port_name}"] = str(port.port)
            base = f"{prefix}_PORT_{port.port}_{protocol}"
            variables[base] = f"{protocol.lower()}://{host}:{port.port}"
            variables[f"{base}_PROTO"] = protocol.lower()
            variables[f"{base}_PORT"] = str(port.port)
            variables[f"{base}_ADDR"] = ip
    return variables
