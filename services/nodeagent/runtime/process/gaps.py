"""The gaps of the process runtime (`contracts/gaps.py`), and the containers that rely on them."""

from collections.abc import Iterator
from pathlib import Path
from tempfile import NamedTemporaryFile

from pybernetes.contracts.gaps import Gap, Reliance
from pybernetes.engine.host import user_namespace
from pybernetes.engine.host.privileges import is_root
from pybernetes.engine.host.subordinate_ranges import subordinate_id_restriction
from pybernetes.engine.spec import Spec
from pybernetes.linux import ownership_records
from pybernetes.linux.rootless_network import failure as read_holder_failure
from pybernetes.machinery.host_restrictions import (
    HOST_PROGRAMS_OR_NETWORK,
    ON_HOST_NETWORK,
    RESTART,
    THEN_RESTART,
    USE_ROOT,
    Restriction,
)

from ...config import Config
from ...core.pods import forgiven
from ..protocol import ContainerRuntime

_TRIAL_RECORD = ownership_records.Ownership(uid=1, gid=1, mode=0o100600)


def rootless_gaps(node: Config, runtime: ContainerRuntime) -> dict[Gap, Restriction]:
    """Return the gaps of a rootless node, each with its cause. Blocks."""
    gaps: dict[Gap, Restriction] = {}
    traced_because = runtime.owners.traced_because
    if node.rootless_network is None:
        gaps[Gap.NETWORK_POLICY] = ON_HOST_NETWORK
    elif failure := read_holder_failure(node.rootless_network):
        gaps[Gap.NETWORK_POLICY] = traced_because or Restriction(failure, USE_ROOT)

    if traced_because:
        gaps[Gap.CAPABILITIES] = traced_because
        gaps[Gap.EPHEMERAL_STORAGE] = traced_because
        if node.image_volumes_cover_mounts:  # otherwise the user has chosen that difference
            gaps[Gap.IMAGE_VOLUMES] = traced_because
        for directory in (node.data_dir, runtime.image_folder):
            if directory and _lacks_records(directory):
                cause = f"the file system of {directory} has no extended attributes"
                gaps[Gap.USER_IDS] = Restriction(cause, "run what `pybernetes doctor` prints")
    elif not is_root():
        gaps[Gap.USER_IDS] = HOST_PROGRAMS_OR_NETWORK
        gaps[Gap.PROCESS_NAMESPACE] = HOST_PROGRAMS_OR_NETWORK
    elif user_namespace.is_inside() and not user_namespace.has_subordinate_ids():
        gaps[Gap.USER_IDS] = _why_no_subordinate_ids()
    return gaps


def _why_no_subordinate_ids() -> Restriction:
    restriction = subordinate_id_restriction()
    if restriction is None:
        return Restriction("the cluster started without subordinate IDs", RESTART)
    is_command = restriction.fix.startswith("sudo ")
    return restriction._replace(fix=restriction.fix + THEN_RESTART) if is_command else restriction


def _lacks_records(directory: Path) -> bool:
    try:
        with NamedTemporaryFile(dir=directory, prefix=".pybernetes-trial-") as file:
            return not ownership_records.write(file.name, _TRIAL_RECORD)
    except OSError:
        return False  # a full disk is reported by the operation that needs space


def reliances_of(spec: Spec) -> Iterator[Reliance]:
    """Yield what a container relies on through its image. `spec` has its user as a number.

    A user who owns every file can change the image's, unless the root file system is read-only.
    """
    if spec.uid and not spec.read_only_root:
        subject = f"user {spec.uid} without readOnlyRootFilesystem"
        yield Reliance(Gap.USER_IDS, subject)
    writable = [mount.target for mount in spec.mounts if not mount.read_only]
    for path in spec.volumes:
        if forgiven.mount_above(path, writable):
            yield Reliance(Gap.IMAGE_VOLUMES, f"the image's VOLUME {path}")
