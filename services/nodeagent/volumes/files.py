"""Pod volumes on disk: creates them, bind-mounts them for containers, and removes them.

- `volumes/UID/NAME`: a volume; a directory, a mount point, or a symlink into the host's memory
- `memory/UID/NAME`: a volume with secret files that the agent writes (memory.py)
- `volumes/UID/..mounts/`: bind mounts for subPaths and recursive read-only mounts
- `volumes/UID/..new_NAME/`: an emptyDir that is being created
- `volumes/UID/..held_volumes/`: the ReadWriteOncePod volumes that the pod holds (exclusive.py)
- `volumes/UID/termination_messages/`: termination messages (pods/termination.py)
- `csi/`, `plugins/kubernetes.io/csi/`: staged CSI volumes (csi/staging.py)

These paths are in the node's data directory. For each pod, `prepare` creates the volumes, `bind`
returns the mounts of one container, and `remove` cleans up.

`policy` is always the pod's fsGroupChangePolicy.
"""

import errno
import os
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from pathlib import Path

from pybernetes.engine.host import (
    container_files,
    recorded_volumes,
    user_namespace,
    volume_owners,
)
from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.engine.host.privileges import is_root
from pybernetes.linux import mounting
from pybernetes.linux.files import O_PATH, path_of
from pybernetes.linux.ownership_records import EXECUTE_BITS
from pybernetes.linux.removal import remove_tree
from pybernetes.machinery.host_restrictions import format_needs_root

from ..core.pods.environment import ConfigError
from ..core.volumes import kubelet_dir
from ..core.volumes.kinds import Content, Empty, Host, Local, Written
from ..core.volumes.mounts import Mount, check_recursion_is_optional
from ..core.volumes.pvc import volume_error
from ..host import log_links, public_paths
from ..host.public_paths import set_mode
from ..runtime.protocol import BoundMount
from . import atomic, memory, ownership, paths, sub_paths

# Reserved directory names, which are not valid volume names.
MOUNTS = "..mounts"
MESSAGES = "termination_messages"
_UNFINISHED_PREFIX = "..new_"
"""Precedes the name of an emptyDir that is being created. No other reserved name starts with it."""
STAGED = "csi"
"""The directory of CSI staging paths."""
KUBELET_STAGED = "plugins/kubernetes.io/csi"
"""The directory of staging paths for CSI drivers that use /var/lib/kubelet."""
RELEASED = "csi/..released"
"""The directory of the records of CSI volumes that are still to be unstaged."""
UNSUPPORTED_ERRNOS = (errno.ENOSYS, errno.EINVAL)


def prepare(
    pod_dir: Path,
    contents: Iterable[Content],
    fs_group: int | None = None,
    *,
    owners: OwnerKeeping,
    policy: str = "",
    track_mount: Callable[[str], AbstractContextManager[object]] = nullcontext,
) -> dict[str, Path]:
    """Create or update the volumes that are host directories or paths; return their paths.

    They are owned by `fs_group`; the policy `OnRootMismatch` skips a volume whose root already
    matches. `track_mount` is entered with each volume's name during its setup. Raises NotMounted.
    """
    volume_paths: dict[str, Path] = {}
    create_parent(pod_dir)
    for content in contents:
        if not isinstance(content, Empty | Written | Host | Local):
            continue
        try:
            with track_mount(content.name):
                volume_paths[content.name] = _prepare_volume(
                    pod_dir / content.name, content, fs_group, policy, owners
                )
        except (OSError, ConfigError) as error:
            raise volume_error(content, error) from error
    return volume_paths


def create_parent(pod_dir: Path) -> None:
    """Create the directory that has all pods' directories. Raises OSError."""
    if not pod_dir.is_dir():
        pod_dir.parent.mkdir(parents=True, exist_ok=True)
        pod_dir.parent.chmod(0o700)  # pod data is private from the host's other users


def _prepare_volume(
    directory: Path,
    content: Empty | Written | Host | Local,
    fs_group: int | None,
    policy: str,
    owners: OwnerKeeping,
) -> Path:
    """Create or update one volume, and return its path, which need not be `directory`."""
    pod_dir = directory.parent
    match content:
        case Empty():
            if content.in_memory and not is_root():
                directory = _link_to_host_memory(directory, owners)
            _prepare_empty_dir(directory, content, fs_group, owners)
        case Written(files=files, in_memory=in_memory):
            # A volume that an older release has written to the disk stays there.
            if in_memory and not _has_been_written(directory):
                directory = memory.locate_volume(
                    _data_dir(pod_dir),
                    uid=pod_dir.name,
                    name=directory.name,
                    owners=owners,
                    needs_exec=any(file.mode & EXECUTE_BITS for file in files),
                )
            if not content.error:
                directory.mkdir(parents=True, exist_ok=True)
                # The modes are the kubelet's; containers mount the volume read-only anyway.
                set_mode(directory, 0o1777 if in_memory else 0o777, owners)
                ownership.set_group(directory, fs_group, owners, read_only=True, deep=False)
                atomic.write(directory, files, fs_group, owners)
            elif not _has_been_written(directory):
                # An error is fatal only before the first write. Later, the old files stay.
                raise ConfigError(content.error)
        case Host():
            path = paths.prepare_host_path(content, _data_dir(pod_dir))
            if owners.are_recorded and not content.is_on_host:
                public_paths.record_root_unless_owned(path)
            return path
        case Local():
            return _prepare_local(content, fs_group, policy, owners)
    return directory


def _has_been_written(directory: Path) -> bool:
    return (directory / atomic.DATA).is_symlink()


def bind(
    pod_dir: Path,
    container: str,
    mounts: Iterable[Mount],
    volume_paths: Mapping[str, Path],
    warn: Callable[[str], None] = lambda _message: None,
    contents: Iterable[Content] = (),
    *,
    owners: OwnerKeeping,
) -> list[BoundMount]:
    """Return a container's bind mounts. Raises ConfigError.

    `volume_paths` is the result of `prepare`. `warn` is called with a message for each mount that
    cannot have the mountPropagation that it asks for.
    """
    bind_mounts = []
    host_log_mounts = []
    data_dir = _data_dir(pod_dir)
    # Of the volumes outside the pod's directory, the cluster owns the dynamically provisioned PVs
    # (`may_create`), and those in the node's own root. The others belong to the host.
    outside_pod_dir = [content for content in contents if isinstance(content, Host | Local)]
    provisioned = {
        pv.name: pv.path for pv in outside_pod_dir if isinstance(pv, Local) and pv.may_create
    }
    on_host = {content.name for content in outside_pod_dir if content.is_on_host}
    on_host -= provisioned.keys()
    sources = _mounts_with_sources(data_dir, container, [*mounts], volume_paths)
    for number, (mount, volume_path) in enumerate(sources):
        source = volume_path
        mount_point = pod_dir / MOUNTS / container / str(number)
        if source == log_links.root_of(data_dir) and mount.volume in on_host:
            # The pod mounts the host's /var/log. Each node has its own version of that directory,
            # so the entries of the real one (`paths.LOGS`) are added as further mounts.
            host_entries = {entry.name: entry for entry in paths.host_logs(source)}
            if mount.sub_path.partition("/")[0] in host_entries:
                source = paths.LOGS
            elif not mount.sub_path:
                host_log_mounts += [
                    BoundMount(str(path), f"{mount.target}/{name}", mount.read_only)
                    for name, path in host_entries.items()
                ]
        propagation = _enable_propagation(source, mount, pod_dir, warn) if mount.propagation else ""
        if mount.sub_path:
            source = _prepare_sub_path(source, mount, container, mount_point, owners)
        if mount.recursive_read_only and is_root():
            source = _bind_read_only(source, mount, mount_point)
        # Only root can make the mounts above. Otherwise the runtime is asked to make the submounts
        # read-only, and to check that a subPath still has no symlinks (`is_resolved`).
        bind_mounts.append(
            BoundMount(
                source=str(source),
                target=mount.target,
                read_only=mount.read_only,
                recursive_read_only=mount.recursive_read_only and not is_root(),
                propagation=propagation,
                is_resolved=bool(mount.sub_path) and not is_root(),
                is_on_host=mount.volume in on_host,
                provisioned=provisioned.get(mount.volume, ""),
            )
        )
    targets = {bound.target for bound in bind_mounts}
    return bind_mounts + [bound for bound in host_log_mounts if bound.target not in targets]


def _mounts_with_sources(
    data_dir: Path, container: str, mounts: list[Mount], volume_paths: Mapping[str, Path]
) -> Iterator[tuple[Mount, Path]]:
    """Yield each mount with the path of its volume on the host.

    A mount of /var/lib/kubelet becomes several mounts: the node keeps each of `kubelet_dir.ENTRIES`
    in a directory of its own, and everything else in `kubelet_dir.REST`.
    """
    for mount in mounts:
        if mount.volume not in volume_paths:
            text = f'cannot find volume "{mount.volume}" to mount into container "{container}"'
            raise ConfigError(text)
        source = volume_paths[mount.volume]
        top_entry, _, path_in_entry = mount.sub_path.partition("/")
        is_kubelet_dir = source == data_dir / kubelet_dir.REST
        if not is_kubelet_dir or top_entry not in ("", *kubelet_dir.ENTRIES):
            yield mount, source
        elif top_entry:  # the subPath is inside one of those directories
            yield replace(mount, sub_path=path_in_entry), data_dir / kubelet_dir.ENTRIES[top_entry]
        else:
            # With propagation, the mounts of its entries would also appear on the host.
            yield replace(mount, propagation=""), source
            for name, name_on_host in kubelet_dir.ENTRIES.items():
                target = Path(mount.target, name)
                if all(Path(other.target) != target for other in mounts):
                    yield replace(mount, target=str(target)), data_dir / name_on_host


def root_of(data_dir: Path, uid: str) -> Path:
    """Return the directory of a pod's volumes."""
    return data_dir.absolute() / "volumes" / uid


def _data_dir(pod_dir: Path) -> Path:
    """Return the data directory that has a pod's volumes: the inverse of `root_of`."""
    return pod_dir.parents[1]


def pods(data_dir: Path) -> set[str]:
    """Return the UIDs of all pods that have volumes on disk or in memory."""
    volumes_dir = data_dir / "volumes"
    on_disk = {path.name for path in volumes_dir.iterdir()} if volumes_dir.is_dir() else set()
    return on_disk | memory.pods(data_dir)


def remove_all(data_dir: Path) -> None:
    """Remove the volumes of all pods."""
    for uid in pods(data_dir):
        remove(root_of(data_dir, uid))
    unmount_all(data_dir)
    remove_tree(data_dir / RELEASED)


def unmount_all(data_dir: Path) -> None:
    """Unmount all volumes and discard those in memory, as a reboot would. Files on disk stay."""
    mounting.unmount_below(data_dir.absolute() / "volumes")
    for uid in (*memory.pods(data_dir), ""):  # "" also removes a tmpfs without pods
        memory.remove(data_dir, uid)
    mounting.unmount_below(data_dir / STAGED)
    mounting.unmount_below(data_dir / KUBELET_STAGED)


def unbind(pod_dir: Path) -> None:
    """Remove the bind mounts of a pod whose containers have all exited. Raises OSError."""
    mounting.unmount_below(pod_dir / MOUNTS)


def remove(pod_dir: Path) -> None:
    """Remove a pod's volumes; mounted data is unmounted, never deleted. Raises OSError."""
    release(pod_dir)
    remove_tree(pod_dir)


def release(pod_dir: Path) -> None:
    """Like `remove`, but keep the termination messages of a terminal pod. Raises OSError."""
    if pod_dir.is_dir():
        mounting.unmount_below(pod_dir)
        for path in pod_dir.iterdir():
            if path.name != MESSAGES:
                container_files.remove(path)
    memory.remove(_data_dir(pod_dir), pod_dir.name)


def _link_to_host_memory(directory: Path, owners: OwnerKeeping) -> Path:
    """Return where a node that cannot mount keeps a memory-backed emptyDir.

    If that is in the host's memory, `directory` becomes a symlink to it. Removing the symlink
    discards the volume.
    """
    if directory.is_dir() and not directory.is_symlink():  # its containers have it on disk
        return directory
    pod_dir = directory.parent
    folder = memory.ensure_on_host(_data_dir(pod_dir), pod_dir.name, owners, needs_exec=True)
    target = folder / directory.name if folder else directory
    if directory.is_symlink() and directory.readlink() == target:
        return target
    directory.unlink(missing_ok=True)  # its target went with the host's last boot
    if folder:
        container_files.remove(target)
        pod_dir.mkdir(exist_ok=True)
        directory.symlink_to(target)
    return target


def _prepare_empty_dir(
    directory: Path, content: Empty, fs_group: int | None, owners: OwnerKeeping
) -> None:
    """Create an emptyDir, and mount memory on it if its medium says so and the agent is root."""
    if not directory.is_dir():
        directory.unlink(missing_ok=True)  # a symlink to the host's memory, from before a `down`
        # The directory gets its name last, so that it never exists with the wrong mode or group.
        temporary = directory.with_name(_UNFINISHED_PREFIX + directory.name)
        temporary.mkdir(parents=True, exist_ok=True)
        # Where owners are only recorded, no tmpfs is mounted, so imitate a tmpfs's sticky bit.
        is_sticky = content.in_memory and owners.are_recorded
        set_mode(temporary, 0o1777 if is_sticky else 0o777, owners)
        ownership.set_group(temporary, fs_group, owners)
        temporary.rename(directory)
    if not content.in_memory or not is_root() or os.path.ismount(directory):
        return
    options = (
        "mode=1777" if fs_group is None else f"mode=3777,gid={user_namespace.nearest_gid(fs_group)}"
    )
    if content.page_bytes:
        options += f",pagesize={content.page_bytes}"
        mounting.mount("nodev", directory, "hugetlbfs", options=options)
    else:
        mounting.mount_memory(directory, f"{options},size={content.size_bytes or '100%'}")


def _prepare_local(content: Local, fs_group: int | None, policy: str, owners: OwnerKeeping) -> Path:
    """Prepare a local PV's directory, apply the fsGroup, and return its path."""
    path = paths.prepare_local_path(content)
    if content.may_create:
        recorded_volumes.adapt(path, owners)
    if content.may_create and user_namespace.has_subordinate_ids():
        volume_owners.mark_if_empty(path)
    if not content.read_only and not path.is_block_device():
        # The path of a PV may be a symlink, which the kubelet follows when it mounts the volume.
        ownership.ensure(path.resolve(), fs_group, owners, policy=policy)
    return path


def _prepare_sub_path(
    volume: Path, mount: Mount, container: str, mount_point: Path, owners: OwnerKeeping
) -> Path:
    """Return a safe path for a subPath mount.

    The cause of a failure is not in the message, since it could reveal host files to the pod.
    """
    try:
        descriptor = sub_paths.open_or_create_inside(volume, mount.sub_path, owners)
        try:
            if not is_root():  # mounting is not possible
                return Path(os.path.realpath(path_of(descriptor)))
            return sub_paths.bind_descriptor(descriptor, mount_point)
        finally:
            os.close(descriptor)
    except (OSError, ConfigError) as error:
        subject = f'volumeMount "{mount.volume}" of container "{container}"'
        raise ConfigError(f"failed to prepare subPath for {subject}") from error


def _bind_read_only(source: Path, mount: Mount, mount_point: Path) -> Path:
    """Return a recursively read-only bind mount of a path."""
    if source != mount_point:  # a subPath is already mounted there
        descriptor = os.open(source, O_PATH | os.O_CLOEXEC)
        try:
            sub_paths.bind_descriptor(descriptor, mount_point)
        finally:
            os.close(descriptor)
    try:
        mounting.make_read_only(mount_point)
    except OSError as error:
        if error.errno not in UNSUPPORTED_ERRNOS:
            raise
        check_recursion_is_optional(mount)
    return mount_point


def _enable_propagation(
    source: Path, mount: Mount, pod_dir: Path, warn: Callable[[str], None]
) -> str:
    """Return the propagation that a mount can have. Raises ConfigError.

    A volume in the pod's own directory is made a shared mount if necessary. Unlike in Kubernetes,
    HostToContainer on a private mount of the host is only a warning; the result is then "".
    """
    parent_mount = mounting.mount_of(source)
    only_receives = mount.propagation == "HostToContainer"
    if parent_mount.is_shared:
        return mount.propagation
    if not (source.is_relative_to(pod_dir) and is_root()):
        if only_receives and parent_mount.is_slave:
            return mount.propagation
        if not only_receives and user_namespace.is_inside():
            raise ConfigError(format_needs_root("mountPropagation: Bidirectional"))
        text = f"path {source} is mounted on {parent_mount.path} but it is not a shared mount"
        fix = shlex.join(["mount", "--make-rshared", parent_mount.path])
        if not only_receives:
            raise ConfigError(f"{text}; on the host, run `{fix}`")
        warn(f"{text}, so later mounts will not appear in {mount.target}; on the host, run `{fix}`")
        return ""
    if parent_mount.path != os.path.realpath(source):
        mounting.mount(str(source), source, flags=mounting.MS.BIND | mounting.MS.REC)
    mounting.change(source, mounting.MS.SHARED)
    return mount.propagation
