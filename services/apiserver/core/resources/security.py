"""Validation of security contexts: users, profiles, sysctls and host namespaces.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidateSecurityContext,
validatePodSpecSecurityContext, validateWindowsHostProcessPod, validateHostUsers, validateOS).
"""

import re
from collections.abc import Iterator
from typing import Any

from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes
from .container_lists import CONTAINER_LISTS, containers_with_paths
from .windows import validate_windows_options

_ID_MAX = 2**31 - 1
_PROFILE_LENGTH_MAX = 4095  # PATH_MAX without the terminating NUL
_PROFILE_TYPES = ("Localhost", "RuntimeDefault", "Unconfined")
_SYSCTL_LENGTH_MAX = 253
_SYSCTL_SEGMENT = "[a-z0-9]([-_a-z0-9]*[a-z0-9])?"
_SYSCTL_NAME_FORM = re.compile(rf"^({_SYSCTL_SEGMENT}[\./])*{_SYSCTL_SEGMENT}$")
_IPC_SYSCTL_PREFIXES = ("kernel.shm", "kernel.msg", "fs.mqueue.")
_OPERATING_SYSTEMS = ("linux", "windows")
_HOST_USERS_FALSE_DETAIL = "when `hostUsers` is false"
_NOT_FOR_WINDOWS_DETAIL = "cannot be set for a windows pod"
_NOT_FOR_LINUX_DETAIL = "windows options cannot be set for a linux pod"

_LINUX_ONLY_POD_FIELDS = (
    "securityContext.appArmorProfile",
    "securityContext.seLinuxOptions",
    "hostUsers",
    "hostPID",
    "hostIPC",
    "securityContext.seccompProfile",
    "securityContext.fsGroup",
    "securityContext.fsGroupChangePolicy",
    "securityContext.sysctls",
    "shareProcessNamespace",
    "securityContext.runAsUser",
    "securityContext.runAsGroup",
    "securityContext.supplementalGroups",
    "securityContext.supplementalGroupsPolicy",
    "securityContext.seLinuxChangePolicy",
)
_UNSET_IF_FALSY = frozenset({"hostPID", "hostIPC", "securityContext.sysctls"})
"""For these fields, false or an empty list counts as unset."""
_LINUX_ONLY_CONTAINER_FIELDS = (
    "appArmorProfile",
    "seLinuxOptions",
    "seccompProfile",
    "capabilities",
    "readOnlyRootFilesystem",
    "privileged",
    "allowPrivilegeEscalation",
    "procMount",
    "runAsUser",
    "runAsGroup",
)


def has_host_users(spec: Json) -> bool:
    """Return whether the pod uses the host's user namespace, which is the default."""
    return spec.get("hostUsers") is not False


def validate_container_security(context: Any, field: str, *, host_users: bool) -> Causes:
    """Validate a container's securityContext."""
    if not isinstance(context, dict):
        return
    yield from _validate_ids(context, field, "runAsUser", "runAsGroup")
    proc_mount = context.get("procMount")
    if proc_mount is not None:
        if proc_mount not in ("Default", "Unmasked"):
            yield checks.not_supported(f"{field}.procMount", proc_mount, ("Default", "Unmasked"))
        if host_users and proc_mount == "Unmasked":
            detail = "`hostUsers` must be false to use `Unmasked`"
            yield checks.invalid(f"{field}.procMount", proc_mount, detail)
    yield from _validate_seccomp(context.get("seccompProfile"), f"{field}.seccompProfile")
    if context.get("allowPrivilegeEscalation") is False:
        prefix = "cannot set `allowPrivilegeEscalation` to false and "
        if context.get("privileged"):
            yield checks.invalid(field, context, prefix + "`privileged` to true")
        if "CAP_SYS_ADMIN" in trees.list_at(context, "capabilities.add"):
            yield checks.invalid(field, context, prefix + "`capabilities.Add` CAP_SYS_ADMIN")
    yield from validate_windows_options(context.get("windowsOptions"), f"{field}.windowsOptions")
    yield from validate_app_armor(context.get("appArmorProfile"), f"{field}.appArmorProfile")


def validate_pod_security(spec: Json, field: str) -> Causes:
    """Validate the securityContext of the pod spec at `field`."""
    context = trees.dict_at(spec, "securityContext")
    field = f"{field}.securityContext"
    if context:
        yield from _validate_ids(context, field, "fsGroup", "runAsUser", "runAsGroup")
        for group_field, group in trees.indexed(context, "supplementalGroups", base=f"{field}."):
            yield from checks.within(group_field, group, 0, _ID_MAX)
    if spec.get("shareProcessNamespace") and spec.get("hostPID"):
        detail = "ShareProcessNamespace and HostPID cannot both be enabled"
        yield checks.invalid(f"{field}.shareProcessNamespace", True, detail)
    if not context:
        return
    yield from _validate_sysctls(spec, context, f"{field}.sysctls")
    yield from _validate_choice(context, field, "fsGroupChangePolicy", ("Always", "OnRootMismatch"))
    yield from _validate_seccomp(context.get("seccompProfile"), f"{field}.seccompProfile")
    yield from validate_windows_options(context.get("windowsOptions"), f"{field}.windowsOptions")
    yield from validate_app_armor(context.get("appArmorProfile"), f"{field}.appArmorProfile")
    yield from _validate_choice(context, field, "supplementalGroupsPolicy", ("Merge", "Strict"))
    yield from _validate_choice(context, field, "seLinuxChangePolicy", ("MountOption", "Recursive"))


def validate_host_process_and_user_namespace(spec: Json, field: str) -> Causes:
    """Validate the constraints of HostProcess containers and of `hostUsers: false`."""
    containers = (container for name in CONTAINER_LISTS for container in spec.get(name) or ())
    has_windows_options = any(
        "windowsOptions" in (spec_or_container.get("securityContext") or ())
        for spec_or_container in (spec, *containers)
    )
    if has_windows_options:
        yield from _validate_host_process(spec, field)
    if has_host_users(spec):
        return
    for key, name_in_error in (
        ("hostNetwork", "hostNetwork"),
        ("hostPID", "HostPID"),
        ("hostIPC", "HostIPC"),
    ):
        if spec.get(key):
            yield checks.forbidden(f"{field}.{name_in_error}", _HOST_USERS_FALSE_DETAIL)
    for container_field, container in containers_with_paths(spec, field):
        if container.get("volumeDevices"):
            yield checks.forbidden(f"{container_field}.volumeDevices", _HOST_USERS_FALSE_DETAIL)


def validate_os(spec: Json, field: str) -> Causes:
    """Forbid the fields that the pod's `os.name` does not support."""
    if not isinstance(spec.get("os"), dict):
        return
    os_name = trees.text_at(spec, "os.name")
    if not os_name:
        yield checks.required(f"{field}.os.name", "cannot be empty")
    elif os_name not in _OPERATING_SYSTEMS:
        yield checks.not_supported(f"{field}.os", os_name, _OPERATING_SYSTEMS)
    elif os_name == "linux":
        if trees.at(spec, "securityContext.windowsOptions") is not None:
            yield checks.forbidden(f"{field}.securityContext.windowsOptions", _NOT_FOR_LINUX_DETAIL)
        for context_field, context in _container_contexts(spec, field):
            if context.get("windowsOptions") is not None:
                yield checks.forbidden(f"{context_field}.windowsOptions", _NOT_FOR_LINUX_DETAIL)
    else:
        for key in _LINUX_ONLY_POD_FIELDS:
            value = trees.at(spec, key)
            is_set = bool(value) if key in _UNSET_IF_FALSY else value is not None
            if is_set:
                yield checks.forbidden(f"{field}.{key}", _NOT_FOR_WINDOWS_DETAIL)
        for context_field, context in _container_contexts(spec, field):
            for key in _LINUX_ONLY_CONTAINER_FIELDS:
                if context.get(key) is not None:
                    yield checks.forbidden(f"{context_field}.{key}", _NOT_FOR_WINDOWS_DETAIL)


def validate_reported_user(user: Json, field: str) -> Causes:
    """Validate the Linux user of the container status at `field`.

    Differs: only negative IDs are refused. Nodes report the kernel's IDs, which are unsigned 32-bit
    numbers, and so may exceed _ID_MAX.
    """
    ids = [(key, user.get(key) or 0) for key in ("uid", "gid")]
    for path, number in (*ids, *trees.indexed(user, "supplementalGroups")):
        if number < 0:
            yield from checks.within(f"{field}.user.linux.{path}", number, 0, _ID_MAX)


def _container_contexts(spec: Json, field: str) -> Iterator[tuple[str, Json]]:
    for container_field, container in containers_with_paths(spec, field):
        yield f"{container_field}.securityContext", trees.dict_at(container, "securityContext")


def _validate_ids(context: Json, field: str, *keys: str) -> Causes:
    for key in keys:
        yield from checks.within(f"{field}.{key}", context.get(key), 0, _ID_MAX)


def _validate_choice(context: Json, field: str, key: str, supported: tuple[str, ...]) -> Causes:
    if context.get(key) is not None and context[key] not in supported:
        yield checks.not_supported(f"{field}.{key}", context[key], supported)


def _validate_seccomp(profile: Any, field: str) -> Causes:
    if not isinstance(profile, dict):
        return
    profile_type = profile.get("type") or ""
    localhost_profile = profile.get("localhostProfile")
    if not profile_type:
        yield checks.required(f"{field}.type", "type is required when seccompProfile is set")
    else:
        yield from checks.one_of(f"{field}.type", profile_type, _PROFILE_TYPES)
    if profile_type != "Localhost":
        if localhost_profile is not None:
            in_go_form = {"Type": profile_type, "LocalhostProfile": localhost_profile}
            detail = "can only be set when seccomp type is Localhost"
            yield checks.invalid(f"{field}.localhostProfile", in_go_form, detail)
    elif localhost_profile is None:
        detail = "must be set when seccomp type is Localhost"
        yield checks.required(f"{field}.localhostProfile", detail)
    else:
        yield from checks.descending_path(f"{field}.localhostProfile", localhost_profile)


def validate_app_armor(profile: Any, field: str) -> Causes:
    """Validate an AppArmor profile, if there is one."""
    if not isinstance(profile, dict):
        return
    profile_type = profile.get("type") or ""
    localhost_profile = profile.get("localhostProfile")
    profile_field = f"{field}.localhostProfile"
    if not profile_type:
        yield checks.required(f"{field}.type", "type is required when appArmorProfile is set")
    elif profile_type not in _PROFILE_TYPES:
        yield checks.not_supported(f"{field}.type", profile_type, _PROFILE_TYPES)
    elif profile_type != "Localhost":
        if localhost_profile is not None:
            detail = "can only be set when AppArmor type is Localhost"
            yield checks.invalid(profile_field, localhost_profile, detail)
    elif not localhost_profile:
        yield checks.required(profile_field, "must be set when AppArmor type is Localhost")
    else:
        if localhost_profile != localhost_profile.strip():
            yield checks.invalid(
                profile_field, localhost_profile, "must not be padded with whitespace"
            )
        if len(localhost_profile.encode()) > _PROFILE_LENGTH_MAX:
            yield checks.too_long(profile_field, _PROFILE_LENGTH_MAX)


def _validate_sysctls(spec: Json, context: Json, field: str) -> Causes:
    seen_names: set[str] = set()
    for index, sysctl in enumerate(trees.list_at(context, "sysctls")):
        name = sysctl.get("name") or ""
        name_field = f"{field}[{index}].name"
        if not name:
            yield checks.required(name_field)
        elif len(name) > _SYSCTL_LENGTH_MAX or not _SYSCTL_NAME_FORM.match(name):
            detail = f"must have at most {_SYSCTL_LENGTH_MAX} characters and match regex "
            yield checks.invalid(name_field, name, detail + _SYSCTL_NAME_FORM.pattern)
        elif name in seen_names:
            yield checks.duplicate(name_field, name)
        host_namespace = _host_namespace_of_sysctl(spec, name)
        if host_namespace:
            yield checks.invalid(
                name_field, name, f"may not be specified when '{host_namespace}' is true"
            )
        seen_names.add(name)


def _host_namespace_of_sysctl(spec: Json, sysctl: str) -> str:
    """Return "hostNetwork" or "hostIPC" if the sysctl would affect the host through that setting.

    Otherwise return "".
    """
    # If the first separator is a slash, slashes and dots have swapped their roles:
    # `net/ipv4/conf/eth0.1/forwarding` means `net.ipv4.conf.eth0/1.forwarding`.
    if "/" in sysctl.partition(".")[0]:
        sysctl = sysctl.translate({ord("/"): ".", ord("."): "/"})
    if spec.get("hostNetwork") and sysctl.startswith("net."):
        return "hostNetwork"
    is_ipc = sysctl == "kernel.sem" or sysctl.startswith(_IPC_SYSCTL_PREFIXES)
    return "hostIPC" if spec.get("hostIPC") and is_ipc else ""


def _validate_host_process(spec: Json, field: str) -> Causes:
    """Require that all containers or none are HostProcess containers, which need hostNetwork."""
    key = "windowsOptions.hostProcess"
    pod_value = trees.at(spec, f"securityContext.{key}")
    are_host_processes: list[bool] = []
    for context_field, context in _container_contexts(spec, field):
        container_value = trees.at(context, key)
        if None not in (pod_value, container_value) and pod_value != container_value:
            pod_text = "true" if pod_value else "false"
            detail = (
                f"pod hostProcess value must be identical if both are specified, was {pod_text}"
            )
            yield checks.invalid(f"{context_field}.{key}", container_value, detail)
        effective_value = pod_value if container_value is None else container_value
        are_host_processes.append(bool(effective_value))
    if not any(are_host_processes):
        return
    if not all(are_host_processes):
        detail = (
            "If pod contains any hostProcess containers then all containers must be HostProcess "
            "containers"
        )
        yield checks.invalid(field, "", detail)
    if not spec.get("hostNetwork"):
        detail = "hostNetwork must be true if pod contains any hostProcess containers"
        yield checks.invalid(f"{field}.hostNetwork", False, detail)
