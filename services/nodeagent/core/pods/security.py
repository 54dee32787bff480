"""The effective security context of a container. Pure.

Source: Kubernetes, pkg/securitycontext/util.go, pkg/kubelet/kuberuntime/security_context.go.
"""

from pybernetes.api.core_v1 import AppArmorProfile, Container, Pod, SeccompProfile
from pybernetes.machinery.dataclass import dataclass

UNCONFINED, RUNTIME_DEFAULT = "Unconfined", "RuntimeDefault"


@dataclass(frozen=True, slots=True, kw_only=True)
class Security:
    """What the programs of a container may do beyond what their user may."""

    privileged: bool = False
    add: tuple[str, ...] = ()
    """Capabilities beside the runtime's usual ones, as `NET_ADMIN`; `ALL`: every one."""
    drop: tuple[str, ...] = ()
    no_new_privileges: bool = False
    """No program gets more rights by its file's bits or capabilities."""
    read_only_root: bool = False
    masked_proc: bool = True
    """Hide what of /proc tells of the machine, or changes it."""
    must_not_be_root: bool = False
    """Refuse to start as user 0, whoever says that: the pod or its image."""
    seccomp: str = UNCONFINED
    """Unconfined, RuntimeDefault, or a profile's path below the node's profiles."""
    apparmor: str = ""
    """The same, or the name of a loaded profile; empty: the runtime's default, if there is one."""


def security_of(pod: Pod, container: Container, *, seccomp_default: bool = False) -> Security:
    """Return what a container may do: what it says itself goes before what its pod says."""
    own, common = container.security_context, pod.spec.security_context
    given = [each for each in (own, common) if each is not None]
    seccomp = next((each.seccomp_profile for each in given if each.seccomp_profile), None)
    apparmor = next((each.app_armor_profile for each in given if each.app_armor_profile), None)
    non_root = [each.run_as_non_root for each in given if each.run_as_non_root is not None]
    more = Security(
        must_not_be_root=bool(non_root and non_root[0]),
        seccomp=_profile(seccomp) or (RUNTIME_DEFAULT if seccomp_default else UNCONFINED),
        apparmor=_profile(apparmor),
    )
    if own is None:
        return more
    capabilities = own.capabilities
    return Security(
        privileged=bool(own.privileged),
        add=tuple(capabilities.add) if capabilities else (),
        drop=tuple(capabilities.drop) if capabilities else (),
        no_new_privileges=own.allow_privilege_escalation is False,
        read_only_root=bool(own.read_only_root_filesystem),
        masked_proc=own.proc_mount != "Unmasked",
        must_not_be_root=more.must_not_be_root,
        seccomp=UNCONFINED if own.privileged else more.seccomp,
        apparmor=UNCONFINED if own.privileged else more.apparmor,
    )


def root_refused(user: int | None, image_user: str) -> str:
    """Return why a container that must not be root may not start; empty: it is not.

    `user` is the one that its pod names, if it does. Source: kubelet, verifyRunAsNonRoot.
    """
    if user is not None:
        return "" if user else "container's runAsUser breaks non-root policy"
    name = image_user.partition(":")[0]
    if name and not name.isdecimal():
        return (
            f"container has runAsNonRoot and image has non-numeric user ({name}),"
            " cannot verify user is non-root"
        )
    return "" if int(name or 0) else "container has runAsNonRoot and image will run as root"


def _profile(given: SeccompProfile | AppArmorProfile | None) -> str:
    if given is None:
        return ""
    return (given.localhost_profile or "") if given.type == "Localhost" else given.type
