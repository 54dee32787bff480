"""Validation of security contexts: users, profiles, sysctls and host namespaces.

Each validator yields its errors (`Causes`), and `field` is the path under which they are reported.
`trees` reads JSON by dotted paths: `members` returns an object, `items` a list and `text` a string,
each empty if it is missing. `indexed` pairs each item of a list with its field path.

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
_SYSCTL = re.compile(rf"^({_SYSCTL_SEGMENT}[\./])*{_SYSCTL_SEGMENT}$")
_IPC_SYSCTLS = ("kernel.shm", "kernel.msg", "fs.mqueue.")
_OPERATING_SYSTEMS = ("linux", "windows")
_HOST_USERS_FALSE = "when `hostUsers` is false"
_NOT_WINDOWS = "cannot be set for a windows pod"
_NOT_LINUX = "windows options cannot be set for a linux pod"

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
_SET_IF_TRUE = frozenset({"hostPID", "hostIPC", "securityContext.sysctls"})
"""Fields that only count as set if they are true or not empty."""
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


def validate_security(context: Any, field: str, *, host_users: bool) -> Causes:
    """Validate a container's securityContext."""
    if not isinstance(context, dict):
        return
    yield from _validate_ids(context, field, "runAsUser", "runAsGroup")
    mount = context.get("procMount")
    if mount is not None:
        if mount not in ("Default", "Unmasked"):
            yield checks.not_supported(f"{field}.procMount", mount, ("Default", "Unmasked"))
        if host_users and mount == "Unmasked":
            text = "`hostUsers` must be false to use `Unmasked`"
            yield checks.invalid(f"{field}.procMount", mount, text)
    yield from _validate_seccomp(context.get("seccompProfile"), f"{field}.seccompProfile")
    if context.get("allowPrivilegeEscalation") is False:
        text = "cannot set `allowPrivilegeEscalation` to false and "
        if context.get("privileged"):
            yield checks.invalid(field, context, text + "`privileged` to true")
        if "CAP_SYS_ADMIN" in trees.items(context, "capabilities.add"):
            yield checks.invalid(field, context, text + "`capabilities.Add` CAP_SYS_ADMIN")
    yield from validate_windows_options(context.get("windowsOptions"), f"{field}.windowsOptions")
    yield from validate_app_armor(context.get("appArmorProfile"), f"{field}.appArmorProfile")


def validate_pod_security(spec: Json, field: str) -> Causes:
    """Validate the securityContext of the pod spec at `field`."""
    context = trees.members(spec, "securityContext")
    field = f"{field}.securityContext"
    if context:
        yield from _validate_ids(context, field, "fsGroup", "runAsUser", "runAsGroup")
        for path, group in trees.indexed(context, "supplementalGroups", f"{field}."):
            yield from checks.within(path, group, 0, _ID_MAX)
    if spec.get("shareProcessNamespace") and spec.get("hostPID"):
        text = "ShareProcessNamespace and HostPID cannot both be enabled"
        yield checks.invalid(f"{field}.shareProcessNamespace", True, text)
    if not context:
        return
    yield from _validate_sysctls(spec, context, f"{field}.sysctls")
    yield from _validate_choice(context, field, "fsGroupChangePolicy", ("Always", "OnRootMismatch"))
    yield from _validate_seccomp(context.get("seccompProfile"), f"{field}.seccompProfile")
    yield from validate_windows_options(context.get("windowsOptions"), f"{field}.windowsOptions")
    yield from validate_app_armor(context.get("appArmorProfile"), f"{field}.appArmorProfile")
    yield from _validate_choice(context, field, "supplementalGroupsPolicy", ("Merge", "Strict"))
    yield from _validate_choice(context, field, "seLinuxChangePolicy", ("MountOption", "Recursive"))


def validate_isolation(spec: Json, field: str) -> Causes:
    """Validate the constraints of HostProcess containers and of `hostUsers: false`."""
    containers = (container for name in CONTAINER_LISTS for container in spec.get(name) or ())
    if any("windowsOptions" in (part.get("securityContext") or ()) for part in (spec, *containers)):
        yield from _validate_host_process(spec, field)
    if has_host_users(spec):
        return
    # The second name is the spelling in Kubernetes' error.
    for key, field_name in (
        ("hostNetwork", "hostNetwork"),
        ("hostPID", "HostPID"),
        ("hostIPC", "HostIPC"),
    ):
        if spec.get(key):
            yield checks.forbidden(f"{field}.{field_name}", _HOST_USERS_FALSE)
    for path, container in containers_with_paths(spec, field):
        if container.get("volumeDevices"):
            yield checks.forbidden(f"{path}.volumeDevices", _HOST_USERS_FALSE)


def validate_os(spec: Json, field: str) -> Causes:
    """Forbid the fields that the pod's `os.name` does not support."""
    if not isinstance(spec.get("os"), dict):
        return
    system = trees.text(spec, "os.name")
    if not system:
        yield checks.required(f"{field}.os.name", "cannot be empty")
    elif system not in _OPERATING_SYSTEMS:
        yield checks.not_supported(f"{field}.os", system, _OPERATING_SYSTEMS)
    elif system == "linux":
        if trees.at(spec, "securityContext.windowsOptions") is not None:
            yield checks.forbidden(f"{field}.securityContext.windowsOptions", _NOT_LINUX)
        for path, context in _container_contexts(spec, field):
            if context.get("windowsOptions") is not None:
                yield checks.forbidden(f"{path}.windowsOptions", _NOT_LINUX)
    else:
        for key in _LINUX_ONLY_POD_FIELDS:
            value = trees.at(spec, key)
            is_set = bool(value) if key in _SET_IF_TRUE else value is not None
            if is_set:
                yield checks.forbidden(f"{field}.{key}", _NOT_WINDOWS)
        for path, context in _container_contexts(spec, field):
            for key in _LINUX_ONLY_CONTAINER_FIELDS:
                if context.get(key) is not None:
                    yield checks.forbidden(f"{path}.{key}", _NOT_WINDOWS)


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
    for path, container in containers_with_paths(spec, field):
        yield f"{path}.securityContext", trees.members(container, "securityContext")


def _validate_ids(context: Json, field: str, *keys: str) -> Causes:
    for key in keys:
        yield from checks.within(f"{field}.{key}", context.get(key), 0, _ID_MAX)


def _validate_choice(context: Json, field: str, key: str, supported: tuple[str, ...]) -> Causes:
    if context.get(key) is not None and context[key] not in supported:
        yield checks.not_supported(f"{field}.{key}", context[key], supported)


def _validate_seccomp(profile: Any, field: str) -> Causes:
    if not isinstance(profile, dict):
        return
    kind = profile.get("type") or ""
    path = profile.get("localhostProfile")
    if not kind:
        yield checks.required(f"{field}.type", "type is required when seccompProfile is set")
    else:
        yield from checks.one_of(f"{field}.type", kind, _PROFILE_TYPES)
    if kind != "Localhost":
        if path is not None:
            value = {"Type": kind, "LocalhostProfile": path}
            text = "can only be set when seccomp type is Localhost"
            yield checks.invalid(f"{field}.localhostProfile", value, text)
    elif path is None:
        text = "must be set when seccomp type is Localhost"
        yield checks.required(f"{field}.localhostProfile", text)
    else:
        yield from checks.descending_path(f"{field}.localhostProfile", path)


def validate_app_armor(profile: Any, field: str) -> Causes:
    """Validate an AppArmor profile, if there is one."""
    if not isinstance(profile, dict):
        return
    kind = profile.get("type") or ""
    name = profile.get("localhostProfile")
    profile_field = f"{field}.localhostProfile"
    if not kind:
        yield checks.required(f"{field}.type", "type is required when appArmorProfile is set")
    elif kind not in _PROFILE_TYPES:
        yield checks.not_supported(f"{field}.type", kind, _PROFILE_TYPES)
    elif kind != "Localhost":
        if name is not None:
            text = "can only be set when AppArmor type is Localhost"
            yield checks.invalid(profile_field, name, text)
    elif not name:
        yield checks.required(profile_field, "must be set when AppArmor type is Localhost")
    else:
        if name != name.strip():
            yield checks.invalid(profile_field, name, "must not be padded with whitespace")
        if len(name.encode()) > _PROFILE_LENGTH_MAX:
            yield checks.too_long(profile_field, _PROFILE_LENGTH_MAX)


def _validate_sysctls(spec: Json, context: Json, field: str) -> Causes:
    seen: set[str] = set()
    for index, sysctl in enumerate(trees.items(context, "sysctls")):
        name = sysctl.get("name") or ""
        path = f"{field}[{index}].name"
        if not name:
            yield checks.required(path)
        elif len(name) > _SYSCTL_LENGTH_MAX or not _SYSCTL.match(name):
            text = f"must have at most {_SYSCTL_LENGTH_MAX} characters and match regex "
            yield checks.invalid(path, name, text + _SYSCTL.pattern)
        elif name in seen:
            yield checks.duplicate(path, name)
        shared = _shared_namespace(spec, name)
        if shared:
            yield checks.invalid(path, name, f"may not be specified when '{shared}' is true")
        seen.add(name)


def _shared_namespace(spec: Json, sysctl: str) -> str:
    """Return the enabled field, hostNetwork or hostIPC, through which a sysctl would affect the
    host; "" if there is none.
    """
    # If the first separator is a slash, slashes and dots have swapped their roles:
    # `net/ipv4/conf/eth0.1/forwarding` means `net.ipv4.conf.eth0/1.forwarding`.
    if "/" in sysctl.partition(".")[0]:
        sysctl = sysctl.translate({ord("/"): ".", ord("."): "/"})
    if spec.get("hostNetwork") and sysctl.startswith("net."):
        return "hostNetwork"
    is_ipc = sysctl == "kernel.sem" or sysctl.startswith(_IPC_SYSCTLS)
    return "hostIPC" if spec.get("hostIPC") and is_ipc else ""


def _validate_host_process(spec: Json, field: str) -> Causes:
    """Require that all containers or none are HostProcess containers, which need hostNetwork."""
    key = "windowsOptions.hostProcess"
    pod_value = trees.at(spec, f"securityContext.{key}")
    are_host_processes: list[bool] = []
    for path, context in _container_contexts(spec, field):
        container_value = trees.at(context, key)
        if None not in (pod_value, container_value) and pod_value != container_value:
            text = "pod hostProcess value must be identical if both are specified, was "
            yield checks.invalid(
                f"{path}.{key}", container_value, text + ("true" if pod_value else "false")
            )
        are_host_processes.append(bool(pod_value if container_value is None else container_value))
    if not any(are_host_processes):
        return
    if not all(are_host_processes):
        text = "If pod contains any hostProcess containers then all containers must be HostProcess "
        yield checks.invalid(field, "", text + "containers")
    if not spec.get("hostNetwork"):
        text = "hostNetwork must be true if pod contains any hostProcess containers"
        yield checks.invalid(f"{field}.hostNetwork", False, text)
