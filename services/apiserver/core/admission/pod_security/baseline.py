"""The checks of the Pod Security level `baseline`.

Source: Kubernetes staging/src/k8s.io/pod-security-admission/policy.
"""

from collections.abc import Iterator
from functools import partial
from typing import Final

import orjson

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json

from ... import trees
from ...resources.container_lists import containers
from . import parts
from .parts import Finding

_DEFAULT_CAPABILITIES: Final = frozenset(
    [
        "AUDIT_WRITE",
        "CHOWN",
        "DAC_OVERRIDE",
        "FOWNER",
        "FSETID",
        "KILL",
        "MKNOD",
        "NET_BIND_SERVICE",
        "SETFCAP",
        "SETGID",
        "SETPCAP",
        "SETUID",
        "SYS_CHROOT",
    ]
)
_ALLOWED_PROFILES: Final = ("Localhost", "RuntimeDefault")
_APPARMOR_ANNOTATION_PREFIX: Final = "container.apparmor.security.beta.kubernetes.io/"
_SECCOMP_ANNOTATION_PREFIX: Final = "container.seccomp.security.alpha.kubernetes.io/"
_SELINUX_TYPES: Final = ("", "container_t", "container_init_t", "container_kvm_t")
_SYSCTLS: Final = (
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.ping_group_range",
    "net.ipv4.ip_unprivileged_port_start",
)
_SYSCTLS_27: Final = (*_SYSCTLS, "net.ipv4.ip_local_reserved_ports")
_SYSCTLS_29: Final = (
    *_SYSCTLS_27,
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
)
_SYSCTLS_32: Final = (*_SYSCTLS_29, "net.ipv4.tcp_rmem", "net.ipv4.tcp_wmem")
_SYSCTLS_37: Final = (
    *_SYSCTLS_32,
    "net.ipv4.tcp_slow_start_after_idle",
    "net.ipv4.tcp_notsent_lowat",
)


def app_armor_profile(metadata: Json, spec: Json) -> Finding | None:
    """Forbid disabling or overriding the default AppArmor profile."""
    is_pod_bad, bad_containers, forbidden_values = _forbidden_profiles(spec, "appArmorProfile")
    forbidden_annotations = sorted(
        f"{name}={_go_quoted(value)}"
        for name, value in trees.dict_at(metadata, "annotations").items()
        if name.startswith(_APPARMOR_ANNOTATION_PREFIX)
        and value not in ("", "runtime/default")
        and not value.startswith("localhost/")
    )
    subjects = []
    if bad_containers or is_pod_bad:
        subjects.append(parts.format_subjects(bad_containers, pod=is_pod_bad))
    if forbidden_annotations:
        subjects.append(parts.plural("annotation", forbidden_annotations))
    if not subjects:
        return None
    forbidden_values += forbidden_annotations
    quoted_values = parts.quoted(forbidden_values)
    detail = f"{' and '.join(subjects)} must not set AppArmor profile type to {quoted_values}"
    return Finding(parts.plural("forbidden AppArmor profile", forbidden_values), detail)


def _forbidden_profiles(spec: Json, key: str) -> tuple[bool, list[str], list[str]]:
    """Return whether the pod sets a forbidden profile, the containers that do, and the types."""
    pod_profile = parts.security_setting(spec, key)
    is_pod_bad = pod_profile is not None and pod_profile.get("type") not in _ALLOWED_PROFILES
    types = {pod_profile.get("type") or ""} if is_pod_bad else set()
    bad_containers = []
    for container in containers(spec):
        profile = parts.security_setting(container, key)
        if profile is not None and profile.get("type") not in _ALLOWED_PROFILES:
            bad_containers.append(container.get("name") or "")
            types.add(profile.get("type") or "")
    return is_pod_bad, bad_containers, sorted(types)


def _go_quoted(text: str) -> str:
    return orjson.dumps(text).decode()


def capabilities(_: Json, spec: Json) -> Finding | None:
    """Forbid adding capabilities beyond the container runtime's default set."""
    bad_containers = []
    forbidden_capabilities = set[str]()
    for container in containers(spec):
        requested = parts.security_setting(container, "capabilities.add") or ()
        added = set(requested) - _DEFAULT_CAPABILITIES
        if added:
            bad_containers.append(container.get("name") or "")
            forbidden_capabilities |= added
    if not bad_containers:
        return None
    detail_text = (
        f"{parts.quoted(sorted(forbidden_capabilities))} in securityContext.capabilities.add"
    )
    return Finding(
        "non-default capabilities",
        f"{parts.format_names(bad_containers)} must not include {detail_text}",
    )


def host_namespaces(_: Json, spec: Json) -> Finding | None:
    """Forbid hostNetwork, hostPID and hostIPC."""
    shared_namespaces = [
        f"{key}=true" for key in ("hostNetwork", "hostPID", "hostIPC") if spec.get(key)
    ]
    return Finding("host namespaces", ", ".join(shared_namespaces)) if shared_namespaces else None


def host_path_volumes(_: Json, spec: Json) -> Finding | None:
    """Forbid hostPath volumes."""
    volumes = trees.list_at(spec, "volumes")
    volume_names = parts.names(volume for volume in volumes if volume.get("hostPath") is not None)
    return (
        Finding("hostPath volumes", parts.format_names(volume_names, "volume"))
        if volume_names
        else None
    )


def host_ports(_: Json, spec: Json) -> Finding | None:
    """Forbid host ports."""
    bad_containers = []
    forbidden_ports = set[str]()
    for container in containers(spec):
        used_ports = {str(port["hostPort"]) for port in _ports(container) if port.get("hostPort")}
        if used_ports:
            bad_containers.append(container.get("name") or "")
            forbidden_ports |= used_ports
    if not bad_containers:
        return None
    verb = "uses" if len(bad_containers) == 1 else "use"
    ports = sorted(forbidden_ports)
    detail_text = f"{parts.plural('hostPort', ports)} {', '.join(ports)}"
    return Finding("hostPort", f"{parts.format_names(bad_containers)} {verb} {detail_text}")


def _ports(container: Json) -> list[Json]:
    return trees.list_at(container, "ports")


def probed_hosts(_: Json, spec: Json) -> Finding | None:
    """Forbid the `host` field in probes and lifecycle hooks."""
    bad_containers = set[str]()
    forbidden_hosts = set[str]()
    for container in containers(spec):
        if hosts := set(_probe_and_hook_hosts(container)):
            bad_containers.add(container.get("name") or "")
            forbidden_hosts |= hosts
    if not bad_containers:
        return None
    verb = "uses" if len(bad_containers) == 1 else "use"
    hosts_found = sorted(forbidden_hosts)
    detail_text = (
        f"{parts.plural('probe or lifecycle host', hosts_found)} {parts.quoted(hosts_found)}"
    )
    return Finding(
        "probe or lifecycle host",
        f"{parts.format_names(sorted(bad_containers))} {verb} {detail_text}",
    )


def _probe_and_hook_hosts(container: Json) -> Iterator[str]:
    probes = ("livenessProbe", "readinessProbe", "startupProbe")
    for path in (*probes, "lifecycle.postStart", "lifecycle.preStop"):
        for action in ("httpGet", "tcpSocket"):
            if host := trees.text_at(container, f"{path}.{action}.host"):
                yield host


def privileged(_: Json, spec: Json) -> Finding | None:
    """Forbid privileged containers."""
    privileged_containers = [
        container
        for container in containers(spec)
        if parts.security_setting(container, "privileged")
    ]
    if not privileged_containers:
        return None
    subjects = parts.format_names(parts.names(privileged_containers))
    return Finding("privileged", f"{subjects} must not set securityContext.privileged=true")


def proc_mount(_: Json, spec: Json) -> Finding | None:
    """Require the default masked /proc mount."""
    mount_types = {
        container.get("name") or "": parts.security_setting(container, "procMount")
        for container in containers(spec)
        if parts.security_setting(container, "procMount") not in (None, "Default")
    }
    if not mount_types:
        return None
    detail_text = parts.quoted(sorted({*mount_types.values()}))
    subjects = parts.format_names([*mount_types])
    return Finding(
        "procMount", f"{subjects} must not set securityContext.procMount to {detail_text}"
    )


def proc_mount_35(metadata: Json, spec: Json) -> Finding | None:
    """Like `proc_mount`, but exempt pods that run in a user namespace."""
    return None if parts.has_user_namespace(spec) else proc_mount(metadata, spec)


def _selinux(allowed: tuple[str, ...], _: Json, spec: Json) -> Finding | None:
    """Forbid setting the SELinux user or role, and restrict the type."""
    pod_and_containers = [(spec, True), *((container, False) for container in containers(spec))]
    is_pod_bad = False
    bad_containers = list[str]()
    forbidden_types = set[str]()
    forbidden_fields = set[str]()
    for pod_or_container, is_pod in pod_and_containers:
        options = parts.security_setting(pod_or_container, "seLinuxOptions")
        if options is None:
            continue
        user_and_role = {key for key in ("user", "role") if options.get(key)}
        has_forbidden_type = (options.get("type") or "") not in allowed
        if not has_forbidden_type and not user_and_role:
            continue
        if has_forbidden_type:
            forbidden_types.add(options["type"])
        forbidden_fields |= user_and_role
        if is_pod:
            is_pod_bad = True
        else:
            bad_containers.append(pod_or_container.get("name") or "")
    if not bad_containers and not is_pod_bad:
        return None
    problems = [parts.format_names(sorted(forbidden_types), "type")] if forbidden_types else []
    problems += [f"{key} may not be set" for key in ("user", "role") if key in forbidden_fields]
    subjects = parts.format_subjects(bad_containers, pod=is_pod_bad)
    detail = f"{subjects} set forbidden securityContext.seLinuxOptions: {'; '.join(problems)}"
    return Finding("seLinuxOptions", detail)


selinux_options: Final = partial(_selinux, _SELINUX_TYPES)
selinux_options_31: Final = partial(_selinux, (*_SELINUX_TYPES, "container_engine_t"))


def seccomp_annotations(metadata: Json, spec: Json) -> Finding | None:
    """Forbid disabling seccomp through the legacy annotations."""
    annotations = trees.dict_at(metadata, "annotations")
    keys = (
        well_known.POD_SECCOMP,
        *(f"{_SECCOMP_ANNOTATION_PREFIX}{container.get('name')}" for container in containers(spec)),
    )
    forbidden_annotations = sorted(
        {
            f"{key}={_go_quoted(annotations[key])}"
            for key in keys
            if key in annotations
            and annotations[key] not in ("runtime/default", "docker/default")
            and not annotations[key].startswith("localhost/")
        }
    )
    if not forbidden_annotations:
        return None
    detail_text = parts.plural("annotation", forbidden_annotations)
    return Finding("seccompProfile", f"forbidden {detail_text} {', '.join(forbidden_annotations)}")


def seccomp_profile(_: Json, spec: Json) -> Finding | None:
    """Forbid the Unconfined seccomp profile."""
    is_pod_bad, bad_containers, forbidden_types = _forbidden_profiles(spec, "seccompProfile")
    if not bad_containers and not is_pod_bad:
        return None
    detail_text = f"securityContext.seccompProfile.type to {parts.quoted(forbidden_types)}"
    return Finding(
        "seccompProfile",
        f"{parts.format_subjects(bad_containers, pod=is_pod_bad)} must not set {detail_text}",
    )


def _sysctls(allowed: tuple[str, ...], _: Json, spec: Json) -> Finding | None:
    """Allow only safe sysctls, which are isolated to the pod."""
    forbidden_sysctls = [
        name
        for name in parts.names(parts.security_setting(spec, "sysctls") or ())
        if name not in allowed
    ]
    return Finding("forbidden sysctls", ", ".join(forbidden_sysctls)) if forbidden_sysctls else None


sysctls: Final = partial(_sysctls, _SYSCTLS)
sysctls_27: Final = partial(_sysctls, _SYSCTLS_27)
sysctls_29: Final = partial(_sysctls, _SYSCTLS_29)
sysctls_32: Final = partial(_sysctls, _SYSCTLS_32)
sysctls_37: Final = partial(_sysctls, _SYSCTLS_37)


def windows_host_process(_: Json, spec: Json) -> Finding | None:
    """Forbid Windows HostProcess containers."""
    path = "windowsOptions.hostProcess"
    bad_containers = parts.names(
        container for container in containers(spec) if parts.security_setting(container, path)
    )
    is_pod_bad = bool(parts.security_setting(spec, path))
    if not bad_containers and not is_pod_bad:
        return None
    detail_text = "securityContext.windowsOptions.hostProcess=true"
    return Finding(
        "hostProcess",
        f"{parts.format_subjects(bad_containers, pod=is_pod_bad)} must not set {detail_text}",
    )
