"""Applies a container's AppArmor profile, capabilities, no_new_privs and seccomp filter.

Some of that needs privileges, and some must follow the switch to the container's user. So the
process that becomes the container does, in this order: `apply_before_user`, the switch,
`apply_after_user`, `apply_last`, and the exec of the program. `is_nested` says that the switch
enters a user namespace; see `switch_user.py`.
"""

import base64
import os
from collections.abc import Sequence

from pybernetes.formats.apparmor_profiles import CONTAINERS, ENGINES_PROFILES
from pybernetes.linux import capabilities, prctl, seccomp_bpf

from ...spec import Spec, StartError

APPARMOR_ATTRIBUTES = "/proc/self/attr/apparmor"
SHARED_LSM_ATTRIBUTES = "/proc/self/attr"
"""What a kernel has instead if it cannot stack security modules."""
ENTERED_BEFORE_EXEC = frozenset({CONTAINERS, *ENGINES_PROFILES})
"""The AppArmor profiles that are known to allow the exec itself.

An exec that changes the profile clears the signal that kills this process when its shim dies.
"""
OVERRIDING_CAPABILITIES = frozenset({capabilities.DAC_OVERRIDE, capabilities.DAC_READ_SEARCH})


def apply_before_user(spec: Spec, *, is_nested: bool) -> None:
    """Apply the restrictions that need privileges."""
    if spec.apparmor and spec.apparmor not in ENTERED_BEFORE_EXEC:
        _request_apparmor_profile(spec.apparmor, at_exec=True)
    # With `is_nested`, the filter has to wait, because it might forbid the user namespace.
    if _seccomp_needs_privileges(spec) and not is_nested:
        _load_seccomp(spec)
    if spec.capabilities is None or is_nested:
        return
    # If the node itself runs in an unprivileged container, it may lack CAP_SETPCAP to drop any.
    if spec.mode.has_namespaces or _is_root_with_setpcap():
        capabilities.keep_after_exec(spec.capabilities)


def apply_after_user(spec: Spec, *, is_nested: bool) -> None:
    """Reduce this process's capabilities to the container's, even if its user is not root.

    Such a user loses them in the exec. They still matter for the exec itself: they may allow it to
    run the program, and under no_new_privs they are the ceiling for the program's file
    capabilities.
    """
    if spec.mode.has_namespaces:
        # With equal capabilities, the container's processes could open this one's descriptors.
        prctl.prctl(prctl.SET_DUMPABLE, 0)
    if is_nested:  # what `apply_before_user` had to leave out
        capabilities.keep_now(capabilities.ALL)  # the switch has emptied the effective set
        if spec.capabilities is not None:
            capabilities.keep_after_exec(spec.capabilities)
        if _seccomp_needs_privileges(spec):
            _load_seccomp(spec)
    capabilities.keep_now(_capabilities_until_exec(spec))


def apply_last(spec: Spec) -> None:
    """Apply the restrictions that could hinder the set-up itself."""
    if spec.apparmor in ENTERED_BEFORE_EXEC:
        _request_apparmor_profile(spec.apparmor, at_exec=False)
    is_plain = not spec.mode.has_mounts
    # A plain container can load a filter only with no_new_privs.
    if spec.no_new_privileges or (spec.seccomp and is_plain):
        prctl.prctl(prctl.SET_NO_NEW_PRIVS)
    if not _seccomp_needs_privileges(spec):
        _load_seccomp(spec)


def _capabilities_until_exec(spec: Spec) -> Sequence[int]:
    is_root = os.geteuid() == 0
    is_plain = not spec.mode.has_mounts
    if is_root and is_plain:
        # An exec gives root its whole bounding set, which a plain container may have been unable to
        # lower. So keep that set: gaining capabilities in the exec would clear the signal that
        # kills this process when its parent dies.
        return capabilities.bounding_set()
    allowed = capabilities.ALL if spec.capabilities is None else spec.capabilities
    has_image = bool(spec.layers)
    if is_root or has_image:
        return allowed
    # The program is a file of the host, whose permissions must apply to the container's user.
    return [number for number in allowed if number not in OVERRIDING_CAPABILITIES]


def _request_apparmor_profile(profile: str, *, at_exec: bool) -> None:
    """Enter a profile now, or have the next exec apply it."""
    attribute, verb = ("exec", "exec") if at_exec else ("current", "changeprofile")
    can_stack = os.path.exists(APPARMOR_ATTRIBUTES)
    directory = APPARMOR_ATTRIBUTES if can_stack else SHARED_LSM_ATTRIBUTES
    with open(f"{directory}/{attribute}", "wb", buffering=0) as file:
        try:
            file.write(f"{verb} {profile}".encode())
        except FileNotFoundError:
            raise StartError(f"the AppArmor profile {profile} is not loaded") from None


def _is_root_with_setpcap() -> bool:
    return os.geteuid() == 0 and capabilities.SETPCAP in capabilities.bounding_set()


def _seccomp_needs_privileges(spec: Spec) -> bool:
    """Return whether the filter must be loaded while CAP_SYS_ADMIN is effective.

    With no_new_privs, which a tracer always sets, it can be loaded last. That is better, because an
    early filter has to allow the calls of the remaining steps.
    """
    return spec.mode.has_namespaces and not spec.no_new_privileges


def _load_seccomp(spec: Spec) -> None:
    if spec.seccomp:
        seccomp_bpf.load(base64.b64decode(spec.seccomp), spec.seccomp_flags)
