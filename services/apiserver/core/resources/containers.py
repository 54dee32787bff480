"""Validation of a pod's containers, init containers and ephemeral containers.

Source: Kubernetes pkg/apis/core/validation/validation.go (validateContainers,
validateInitContainers, validateEphemeralContainers).
"""

from collections.abc import Mapping
from typing import Any, Self

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees
from ..rules import checks
from ..rules.checks import Causes
from .container_lists import CONTAINER_LISTS
from .environment import validate_environment, validate_file_volumes
from .mounts import validate_mounts
from .probes import PROBES, validate_lifecycle, validate_probe
from .requirements import validate_resize_policy, validate_resources
from .security import has_host_users, validate_container_security

_TERMINATION_MESSAGE_POLICIES = ("File", "FallbackToLogsOnError")
_PULL_POLICIES = ("Always", "IfNotPresent", "Never")
PROTOCOLS = ("SCTP", "TCP", "UDP")
_RESTART_POLICIES = ("Always", "Never", "OnFailure")
_RESTART_ACTIONS = ("Restart", "RestartAllContainers")
_EXIT_CODE_OPERATORS = ("In", "NotIn")
_RESTART_RULES_MAX = 20
_EXIT_CODES_MAX = 255
_FORBIDDEN_IN_NON_SIDECAR_INIT = ("lifecycle", *PROBES)
_FORBIDDEN_IN_EPHEMERAL = (
    "ports",
    "resources",
    "resizePolicy",
    "restartPolicy",
    "restartPolicyRules",
    *PROBES,
    "lifecycle",
)
_POINTER_FIELDS = frozenset({"restartPolicy", *PROBES, "lifecycle"})
"""Fields that are pointers in Kubernetes' Go types, so that an empty value counts as set."""
_RULES_NEED_POLICY_DETAIL = "must specify restartPolicy when restart rules are used"
_NOT_FOR_EPHEMERAL_DETAIL = "cannot be set for an Ephemeral Container"


@dataclass(frozen=True, slots=True)
class _PodContext:
    """The pod-level settings that container validation depends on."""

    volumes: Mapping[str, Json]
    claim_names: frozenset[str]
    grace_period_s: int | None
    restart_policy: str
    host_users: bool
    operating_system: str | None

    @classmethod
    def of(cls, spec: Json, volumes: Mapping[str, Json]) -> Self:
        claim_names = (claim.get("name") or "" for claim in trees.list_at(spec, "resourceClaims"))
        return cls(
            volumes=volumes,
            claim_names=frozenset(name for name in claim_names if name),
            grace_period_s=spec.get("terminationGracePeriodSeconds"),
            restart_policy=trees.text_at(spec, "restartPolicy"),
            host_users=has_host_users(spec),
            operating_system=trees.text_at(spec, "os.name") if "os" in spec else None,
        )


def validate_containers(spec: Json, field: str, volumes: Mapping[str, Json]) -> Causes:
    """Validate all containers of the pod spec at `field`.

    `volumes` are the spec's valid volumes, by name.
    """
    pod = _PodContext.of(spec, volumes)
    yield from _validate_regular(spec, field, pod)
    if "initContainers" in spec:
        yield from _validate_init(spec, field, pod)
    if "ephemeralContainers" in spec:
        yield from _validate_ephemeral(spec, field, pod)


def validate_env_file_volumes(spec: Json, field: str) -> Causes:
    """Check that each env fileKeyRef refers to an emptyDir volume."""
    volumes = {volume.get("name") or "": volume for volume in trees.list_at(spec, "volumes")}
    for list_name in filter(spec.get, CONTAINER_LISTS):
        for container_field, container in trees.indexed(spec, list_name, base=f"{field}."):
            yield from validate_file_volumes(container, container_field, volumes)


def validate_images(spec: Json, field: str) -> Causes:
    """Validate container images; this applies to pods but not to pod templates."""
    for list_name in ("containers", "initContainers"):
        for container_field, container in trees.indexed(spec, list_name, base=f"{field}."):
            yield from _validate_image(container, container_field)


def _validate_regular(spec: Json, field: str, pod: _PodContext) -> Causes:
    regular_containers = trees.indexed(spec, "containers", base=f"{field}.")
    if not regular_containers:
        yield checks.required(f"{field}.containers")
    seen_names: set[str] = set()
    used_host_ports: set[str] = set()
    for path, container in regular_containers:
        yield from _validate_common(container, path, pod)
        name = container.get("name") or ""
        if name in seen_names:
            yield checks.duplicate(f"{path}.name", name)
        seen_names.add(name)
        yield from _validate_lifecycle_and_probes(container, path, pod)
        if "restartPolicy" in container or "restartPolicyRules" in container:
            yield from _validate_restarts(container, path)
    for path, container in regular_containers:
        yield from _validate_and_record_host_ports(container, path, used_host_ports)


def _validate_init(spec: Json, field: str, pod: _PodContext) -> Causes:
    seen_names = _container_names(spec, "containers")
    for container_field, container in trees.indexed(spec, "initContainers", base=f"{field}."):
        yield from _validate_common(container, container_field, pod)
        if container.get("restartPolicy") is not None:
            yield from _validate_restarts(container, container_field)
        elif container.get("restartPolicyRules"):
            yield checks.required(f"{container_field}.restartPolicy", _RULES_NEED_POLICY_DETAIL)
        name = container.get("name") or ""
        if name in seen_names:
            yield checks.duplicate(f"{container_field}.name", name)
        elif name:
            seen_names.add(name)
        # Init containers run one at a time, so they may share host ports. For a conflict within one
        # of them, Kubernetes' error always names index 0.
        yield from _validate_and_record_host_ports(
            container, f"{field}.initContainers[0]", used_ports=set()
        )
        is_sidecar = container.get("restartPolicy") == "Always"
        if is_sidecar:
            yield from _validate_lifecycle_and_probes(container, container_field, pod)
            continue
        for key in _FORBIDDEN_IN_NON_SIDECAR_INIT:
            if container.get(key) is not None:
                detail = "may not be set for init containers without restartPolicy=Always"
                yield checks.forbidden(f"{container_field}.{key}", detail)
        for policy_field, policy in trees.indexed(
            container, "resizePolicy", base=f"{container_field}."
        ):
            if policy.get("restartPolicy") == "RestartContainer":
                detail = "must not be set to 'RestartContainer' for non-sidecar initContainers"
                yield checks.invalid(f"{policy_field}.restartPolicy", "RestartContainer", detail)


def _validate_ephemeral(spec: Json, field: str, pod: _PodContext) -> Causes:
    possible_targets = _container_names(spec, "containers") | _container_names(
        spec, "initContainers"
    )
    seen_names = set(possible_targets)
    for container_field, container in trees.indexed(spec, "ephemeralContainers", base=f"{field}."):
        yield from _validate_common(container, container_field, pod)
        yield from _validate_image(container, container_field)
        name = container.get("name") or ""
        target = container.get("targetContainerName")
        if name in seen_names:
            yield checks.duplicate(f"{container_field}.name", name)
        seen_names.add(name)
        if target and target not in possible_targets:
            yield checks.not_found(f"{container_field}.targetContainerName", target)
        for key in _FORBIDDEN_IN_EPHEMERAL:
            value = container.get(key)
            is_set = value is not None if key in _POINTER_FIELDS else bool(value)
            if is_set:
                yield checks.forbidden(f"{container_field}.{key}", _NOT_FOR_EPHEMERAL_DETAIL)
        for mount_field, mount in trees.indexed(
            container, "volumeMounts", base=f"{container_field}."
        ):
            for key in ("subPath", "subPathExpr"):
                if mount.get(key):
                    yield checks.forbidden(f"{mount_field}.{key}", _NOT_FOR_EPHEMERAL_DETAIL)


def _container_names(spec: Json, list_name: str) -> set[str]:
    return {container.get("name") or "" for container in trees.list_at(spec, list_name)}


def _validate_common(container: Json, field: str, pod: _PodContext) -> Causes:
    yield from checks.required_name(
        f"{field}.name", container.get("name"), names.dns1123_label_errors
    )
    if not container.get("image"):
        yield checks.required(f"{field}.image")
    yield from checks.one_of(
        f"{field}.terminationMessagePolicy",
        container.get("terminationMessagePolicy"),
        _TERMINATION_MESSAGE_POLICIES,
    )
    yield from _validate_ports(container, field)
    yield from validate_environment(container, field)
    yield from validate_mounts(container, field, pod.volumes)
    yield from checks.one_of(
        f"{field}.imagePullPolicy", container.get("imagePullPolicy"), _PULL_POLICIES
    )
    yield from validate_resources(container.get("resources"), f"{field}.resources", pod.claim_names)
    if "resizePolicy" in container:
        yield from validate_resize_policy(container, field, pod.restart_policy)
    if context := container.get("securityContext"):
        yield from validate_container_security(
            context, f"{field}.securityContext", host_users=pod.host_users
        )


def _validate_image(container: Json, field: str) -> Causes:
    image = container.get("image") or ""
    if image != image.strip():
        yield checks.invalid(
            f"{field}.image", image, "must not have leading or trailing whitespace"
        )


def _validate_lifecycle_and_probes(container: Json, field: str, pod: _PodContext) -> Causes:
    if lifecycle := container.get("lifecycle"):
        yield from validate_lifecycle(
            lifecycle, f"{field}.lifecycle", pod.grace_period_s, pod.operating_system
        )
    for probe_key in PROBES:
        if probe_key in container:
            yield from validate_probe(container[probe_key], f"{field}.{probe_key}", probe_key)


def _validate_ports(container: Json, field: str) -> Causes:
    seen_names: set[str] = set()
    for port_field, port in trees.indexed(container, "ports", base=f"{field}."):
        name = port.get("name") or ""
        if name:
            if problems := names.port_name_errors(name):
                for problem in problems:
                    yield checks.invalid(f"{port_field}.name", name, problem)
            elif name in seen_names:
                yield checks.duplicate(f"{port_field}.name", name)
            else:
                seen_names.add(name)
        number = port.get("containerPort") or 0
        if not number:
            yield checks.required(f"{port_field}.containerPort")
        else:
            yield from checks.port(f"{port_field}.containerPort", number)
        if port.get("hostPort"):
            yield from checks.port(f"{port_field}.hostPort", port["hostPort"])
        yield from checks.one_of(f"{port_field}.protocol", port.get("protocol"), PROTOCOLS)


def _validate_and_record_host_ports(container: Json, field: str, used_ports: set[str]) -> Causes:
    """Forbid host ports that are in `used_ports`, and add the container's to that set."""
    for index, port in enumerate(container.get("ports") or ()):
        number = port.get("hostPort")
        if not number:
            continue
        binding = f"{port.get('protocol') or 'TCP'}/{port.get('hostIP') or ''}/{number}"
        if binding in used_ports:
            yield checks.duplicate(f"{field}.ports[{index}].hostPort", binding)
        used_ports.add(binding)


def _validate_restarts(container: Json, field: str) -> Causes:
    policy = container.get("restartPolicy")
    rules = trees.list_at(container, "restartPolicyRules")
    if policy is not None:
        if policy not in _RESTART_POLICIES:
            yield checks.not_supported(f"{field}.restartPolicy", policy, _RESTART_POLICIES)
    elif rules:
        yield checks.required(f"{field}.restartPolicy", _RULES_NEED_POLICY_DETAIL)
    if len(rules) > _RESTART_RULES_MAX:
        yield checks.too_many(f"{field}.restartPolicyRules", len(rules), _RESTART_RULES_MAX)
    for rule_field, rule in trees.indexed(container, "restartPolicyRules", base=f"{field}."):
        yield from _validate_restart_rule(rule, rule_field)


def _validate_restart_rule(rule: Json, field: str) -> Causes:
    action: Any = rule.get("action") or ""
    if action not in _RESTART_ACTIONS:
        yield checks.not_supported(f"{field}.action", action, _RESTART_ACTIONS)
    codes = rule.get("exitCodes")
    if not isinstance(codes, dict):
        yield checks.required(f"{field}.exitCodes", "must be specified")
        return
    operator = codes.get("operator") or ""
    values = trees.list_at(codes, "values")
    if operator not in _EXIT_CODE_OPERATORS:
        yield checks.not_supported(f"{field}.exitCodes.operator", operator, _EXIT_CODE_OPERATORS)
    if len(values) > _EXIT_CODES_MAX:
        yield checks.too_many(f"{field}.exitCodes.values", len(values), _EXIT_CODES_MAX)
