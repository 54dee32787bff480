"""The effective security context of a container. Pure.

Source: Kubernetes, pkg/securitycontext/util.go, pkg/kubelet/kuberuntime/security_context.go.
"""

from pybernetes.api.core_v1 import AppArmorProfile, Container, Pod, SeccompProfile
from pybernetes.primitives.dataclass import dataclass

from .environment import ConfigError

UNCONFINED = "Unconfined"
RUNTIME_DEFAULT = "RuntimeDefault"


@dataclass(frozen=True, slots=True, kw_only=True)
class Security:
    """A container's privileges and restrictions."""

    privileged: bool = False
    add: tuple[str, ...] = ()
    """Capabilities added to the runtime's default set, such as `NET_ADMIN` or `ALL`."""
    drop: tuple[str, ...] = ()
    no_new_privileges: bool = False
    """Sets no_new_privs: setuid bits and file capabilities grant no privileges."""
    read_only_root: bool = False
    masked_proc: bool = True
    """Mask the parts of /proc that expose or modify the host."""
    must_not_be_root: bool = False
    """runAsNonRoot: refuse to start as UID 0, whether the pod or the image sets it."""
    seccomp: str = UNCONFINED
    """Unconfined, RuntimeDefault, or a path relative to the node's seccomp directory."""
    apparmor: str = ""
    """Unconfined, RuntimeDefault, or a loaded profile's name; empty uses the runtime's default."""


def security_of(pod: Pod, container: Container, *, seccomp_default: bool = False) -> Security:
    """Return the effective security context; the container's overrides the pod's.

    Raises ConfigError for a Localhost profile without a name, which must not mean Unconfined.

    Kubernetes: `DetermineEffectiveSecurityContext`.
    """
    container_context = container.security_context
    pod_context = pod.spec.security_context
    contexts = [context for context in (container_context, pod_context) if context is not None]
    seccomp = next(
        (context.seccomp_profile for context in contexts if context.seccomp_profile), None
    )
    apparmor = next(
        (context.app_armor_profile for context in contexts if context.app_armor_profile), None
    )
    non_root_settings = [
        context.run_as_non_root for context in contexts if context.run_as_non_root is not None
    ]
    default_seccomp = RUNTIME_DEFAULT if seccomp_default else UNCONFINED
    base = Security(
        must_not_be_root=bool(non_root_settings and non_root_settings[0]),
        seccomp=_profile_name(seccomp) or default_seccomp,
        apparmor=_profile_name(apparmor),
    )
    if container_context is None:
        return base
    capabilities = container_context.capabilities
    return Security(
        privileged=bool(container_context.privileged),
        add=tuple(capabilities.add) if capabilities else (),
        drop=tuple(capabilities.drop) if capabilities else (),
        no_new_privileges=container_context.allow_privilege_escalation is False,
        read_only_root=bool(container_context.read_only_root_filesystem),
        masked_proc=container_context.proc_mount != "Unmasked",
        must_not_be_root=base.must_not_be_root,
        seccomp=UNCONFINED if container_context.privileged else base.seccomp,
        apparmor=UNCONFINED if container_context.privileged else base.apparmor,
    )


def is_privileged(container: Container) -> bool:
    return bool(container.security_context and container.security_context.privileged)


def user_of_image(configured: str) -> str:
    """Return the name or UID in an image's `USER`. A pod never gets the group after a colon.

    Source: kubelet, getImageUser; containerd, getUserFromImage.
    """
    return configured.partition(":")[0] or "0"


def non_root_violation(user: int | None, image_user: str | None) -> str:
    """Return why a runAsNonRoot container may not start; empty if it may.

    `user` is the runAsUser, if set. Source: kubelet, verifyRunAsNonRoot.
    """
    if user is not None:
        return "" if user else "container's runAsUser breaks non-root policy"
    if image_user is None:  # the fake runtime has no images
        return ""
    name = user_of_image(image_user)
    if not name.isdecimal():
        return (
            f"container has runAsNonRoot and image has non-numeric user ({name}),"
            " cannot verify user is non-root"
        )
    return "" if int(name) else "container has runAsNonRoot and image will run as root"


def _profile_name(profile: SeccompProfile | AppArmorProfile | None) -> str:
    """Return a profile's type, or its name if the type is Localhost; "" if it is unset."""
    if profile is None:
        return ""
    if profile.type != "Localhost":
        return profile.type
    if not profile.localhost_profile:
        raise ConfigError("localhostProfile must be set if the profile's type is Localhost")
    return profile.localhost_profile
