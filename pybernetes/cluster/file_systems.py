"""Explains what fails on the file systems of a data directory and an image store, with the fix.

`up`, `build`, `load` and `doctor` share this check. It finds a directory's faults, keeps those that
matter for the way in which containers run, and looks for a directory that has none of them.

An image store is either in a cluster's data directory, or shared between clusters. The user selects
it with the environment variable PYBERNETES_IMAGE_STORE (`location.VARIABLE`).

`nosuid` is no fault: it affects only setuid programs in volumes, as on any Kubernetes node.
"""

import os
import shlex
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from pybernetes.engine.host import privileges, user_namespace
from pybernetes.engine.images import location
from pybernetes.linux.mounting import mount_of
from pybernetes.machinery.host_restrictions import NOEXEC_MOUNT, Restriction

from . import data_dirs
from .file_system_faults import Fault, find_faults
from .spec import ClusterSpec

OTHER_PARENTS: Final = ("/var/lib", "/scratch", "/var/tmp", "/tmp")
"""Where a fix may put a new directory, the most lasting first."""


class Problem(NamedTuple):
    """A fault of a directory, as the user is told about it."""

    restriction: Restriction
    is_fatal: bool
    """Whether the fault prevents running or building any image. Even then, `up` only warns."""


class _Effect(NamedTuple):
    """What fails because of a fault."""

    text: str
    is_fatal: bool = False


_Effects = Mapping[Fault, _Effect]
"""The effect of each fault. A fault that is not listed is harmless."""

_OWNERS_LOST: Final = _Effect("the files of images lose their owners")
_CHOWN_FAILS_FOR_ROOT: Final = _Effect("images cannot be stored, or lose their owners")
"""A refused chown fails the unpacking, and an ignored one loses the owner."""


def cluster_problems(spec: ClusterSpec) -> list[Problem]:
    """Return the problems of a cluster's data directory and image store."""
    in_data_dir = _directory_problems(
        "data directory", spec.data_dir, spec, partial(_data_dir_effects, spec)
    )
    return [*in_data_dir, *store_problems(spec)]


def store_problems(spec: ClusterSpec) -> list[Problem]:
    """Return the problems of the directory into which a cluster unpacks its images."""
    own_store = spec.image_store
    # Check the store that the cluster has chosen, or else the one that it would choose.
    store = location.chosen(own_store) or _shared_store(own_store) or own_store
    return _directory_problems("image store", store, spec, partial(_store_effects, spec))


def build_problems(store: Path, cluster: ClusterSpec | None, *, is_traced: bool) -> list[Problem]:
    """Return the problems of a build's image store. `cluster` is given if it is that cluster's."""
    return _directory_problems(
        "image store", store, cluster, partial(_build_effects, is_traced=is_traced)
    )


def _directory_problems(
    role: str, directory: Path, cluster: ClusterSpec | None, find_effects: Callable[[], _Effects]
) -> list[Problem]:
    faults = find_faults(directory)
    if not faults:
        return []
    effects = find_effects()  # only now, because it imports much and probes the host
    problems = []
    for fault in faults:
        if effect := effects.get(fault):
            cause = f"the {role} {_describe(directory, fault)}, so {effect.text}"
            fix = _cluster_fix(cluster) if cluster else _store_fix()
            problems.append(Problem(Restriction(cause, fix), effect.is_fatal))
    return problems


def _data_dir_effects(spec: ClusterSpec) -> _Effects:
    from . import host_isolation

    runtime = _runtime_of(spec)
    if runtime == "fake":
        return {}
    effects = {Fault.NOEXEC: _Effect("programs in volumes cannot run")}
    if runtime == "process" and host_isolation.is_traced():
        effects[Fault.NO_RECORDS] = _Effect("fsGroup and chown have no effect")
        if spec.images != "never":  # a traced container's root is a plain directory in there
            effects[Fault.NOEXEC] = _Effect("pods cannot start from an image", is_fatal=True)
    elif spec.privileged or host_isolation.has_real_ids(spec):
        # Pods switch users here: the cluster runs as root, or has subordinate IDs (/etc/subuid).
        effects[Fault.NO_CHOWN] = _Effect("fsGroup and chown fail in volumes")
    return effects


def _store_effects(spec: ClusterSpec) -> _Effects:
    """Return what each fault of the image store would break in this cluster.

    `noexec` is harmless here: overlayfs ignores it, and the tracer copies from another mount.
    """
    from . import host_isolation

    if _runtime_of(spec) != "process" or spec.images == "never":
        return {}
    if host_isolation.is_traced():
        return {Fault.NO_RECORDS: _OWNERS_LOST}
    if spec.privileged:
        return {Fault.NO_CHOWN: _CHOWN_FAILS_FOR_ROOT}
    if host_isolation.has_real_ids(spec):
        return {Fault.NO_CHOWN: _OWNERS_LOST}
    return {}


def _build_effects(*, is_traced: bool) -> _Effects:
    if is_traced:
        return {
            Fault.NOEXEC: _Effect("RUN cannot start"),
            Fault.NO_RECORDS: _Effect("a build cannot record owners", is_fatal=True),
        }
    return {
        Fault.NOEXEC: _Effect("programs in the cache mounts of a RUN cannot run"),
        Fault.NO_CHOWN: _CHOWN_FAILS_FOR_ROOT if privileges.is_host_root() else _OWNERS_LOST,
    }


def _runtime_of(spec: ClusterSpec) -> str:
    """Return the runtime that a cluster has or would get, without recording a choice."""
    import asyncio

    from pybernetes.services.nodeagent.runtime.choice import recorded_runtime
    from pybernetes.services.nodeagent.runtime.detect import detect_runtime

    if not spec.nodes:  # without nodes no container runs, just as with the fake runtime
        return "fake"
    if spec.runtime != "auto":
        return spec.runtime
    choice = recorded_runtime(spec.image_store) or asyncio.run(detect_runtime())
    return choice.runtime


def _shared_store(own_store: Path) -> Path | None:
    """Return the shared store that a new cluster would use; None if it would use `own_store`."""
    try:
        return location.for_new_cluster(own_store)
    except OSError:
        return None  # an invalid variable is reported by the command that opens the store


def _describe(directory: Path, fault: Fault) -> str:
    mount = mount_of(location.nearest_existing(directory))
    kind = "NFS" if mount.type.startswith("nfs") else mount.type
    description_by_fault = {
        Fault.NOEXEC: f"is {NOEXEC_MOUNT}",
        Fault.NO_CHOWN: "does not allow chown",
        Fault.NO_RECORDS: "has no extended attributes",
    }
    return f"{directory} is on {mount.path} ({kind}), which {description_by_fault[fault]}"


def _cluster_fix(spec: ClusterSpec) -> str:
    """Return the command that starts a new cluster on a suitable file system."""
    directory = _suitable_directory(data_dirs.context_of(spec.data_dir))
    if directory is None:
        return f"choose a local disk without noexec, with --data-dir and {location.VARIABLE}"
    if spec.machine or spec.runtime == "cri":  # a plain `up` would start another kind of cluster
        return f"create the cluster again with --data-dir {shlex.quote(str(directory))}"
    commands = ["pybernetes down"] if data_dirs.has_cluster(spec.data_dir) else []
    shared_store = _shared_store(directory)
    if shared_store and find_faults(shared_store):
        commands.append(f"export {location.VARIABLE}={location.PRIVATE}")
    up = ["pybernetes", "up", "--data-dir", str(directory)]
    if spec.images != "always" and spec.runtime != "docker":  # Docker refuses the flag
        up += ["--images", spec.images]
    if spec.runtime in ("process", "docker"):
        up += ["--runtime", spec.runtime]
    return " && ".join([*commands, shlex.join(up)])


def _store_fix() -> str:
    directory = _suitable_directory("pybernetes-images")
    if directory is None:
        return f"choose a local disk without noexec, with {location.VARIABLE}"
    return f"export {location.VARIABLE}={shlex.quote(str(directory))}"


def _suitable_directory(name: str) -> Path | None:
    """Return a directory without faults that this user has, or can create."""
    for parent in OTHER_PARENTS:
        directory = Path(parent, f"{name}-{user_namespace.host_ids().uid}")
        is_taken = os.path.lexists(directory) and directory.lstat().st_uid != os.geteuid()
        if os.access(parent, os.W_OK) and not is_taken and not find_faults(directory):
            return directory
    return None
