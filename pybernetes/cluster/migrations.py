"""The numbered steps that bring the data directory of an earlier release up to date.

`data_version` in cluster.json counts the steps that a data directory has taken, and is 0 if the key
is missing. A step has two optional parts:

- `settings` is pure, and rewrites the content of cluster.json. Every reader of that file or of an
  archive applies it through `upgraded`, so a command that changes nothing sees the right values.
- `files` changes other files. `run` calls it before a start, when the old services have stopped.

`run` raises the version after each step. A kill therefore repeats one step, and an earlier release
that rewrites cluster.json repeats them all. So a step must leave its own result unchanged.

The image store has its own steps, in `pybernetes.engine.images.migrations`.
"""

import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from pybernetes.linux import IS_LINUX
from pybernetes.linux.files import replace_file, stop_inheritance, sync_file_system
from pybernetes.linux.presence import exists, is_dir

from .errors import ClusterError

type Content = dict[str, Any]
"""The keys and values of cluster.json."""

NEW_DEFAULTS_MARKER = "announce-new-defaults"
"""A file in the data directory. It exists until `up` has said that the defaults have changed."""


class Step(NamedTuple):
    """One migration. `files` gets the data directory."""

    settings: Callable[[Content], Content] | None = None
    files: Callable[[Path], None] | None = None


def _with_old_defaults(content: Content) -> Content:
    """Write down what a missing key meant up to 0.6.0."""
    old_defaults = {
        "kubernetes_version": "1.36",
        "strict": False,
        "runtime": "auto",
        "images": "auto",
        "rootless_network": "host",
        "transport": "h2",
        "context": "pybernetes",
        "has_node_networks": False,
        "keeps_shared_network": not content.get("strict"),
    }
    return old_defaults | content


def _mark_new_defaults(data_dir: Path) -> None:
    (data_dir / NEW_DEFAULTS_MARKER).touch()


def _with_complete_kind_nodes(content: Content) -> Content:
    """Give the nodes of a `pybernetes kind` cluster the keys that came after their creation."""
    nodes = []
    for node in content.get("kind_nodes", ()):
        old_defaults = {
            "addons": False,  # the cluster lacks their namespace
            "mounts": [],
            "private_host_paths": "mounts" in node,
            "kubelet": {},
            "registries": [[], []],
        }
        nodes.append(old_defaults | node)
    return content | {"kind_nodes": nodes}


def _record_runtime(data_dir: Path) -> None:
    """Move the choice of `--runtime auto` from the nodes' files to the cluster's record.

    Such a file has a boot ID and a runtime. Rootless Docker never worked, so it is not kept.
    """
    for file in sorted(data_dir.glob("nodes/*/auto-runtime")):
        from pybernetes.services.nodeagent.runtime.choice import RuntimeChoice, record_runtime

        _boot_id, _, runtime = file.read_text().partition(" ")
        if runtime == "process" or (runtime == "docker" and os.geteuid() == 0):
            choice = RuntimeChoice(runtime, "the cluster used it before the upgrade")
            record_runtime(data_dir / "images", choice)
            sync_file_system(data_dir)
        file.unlink()


def _renew_kubeconfig(data_dir: Path) -> None:
    """Make the next start write the kubeconfig, whose user was once named kubernetes-admin."""
    (data_dir / "pki" / "checked.json").unlink(missing_ok=True)


def _stop_inherited_acls(data_dir: Path) -> None:
    """Remove the default ACL and the group that pods' directories got from the user's home."""
    for name in ("pods", "volumes", "memory", "local-volumes"):
        for directory in data_dir.glob(f"nodes/*/{name}"):
            is_user_provided = directory.is_symlink() or os.path.ismount(directory)
            if not is_user_provided and directory.stat().st_uid == os.geteuid():
                stop_inheritance(directory)


def _seal_layers(data_dir: Path) -> None:
    """Seal the layers of 0.3.0 and earlier, so that later damage is noticed; this may be slow."""
    if IS_LINUX and is_dir(data_dir / "images"):
        from pybernetes.engine.images.store import Store

        Store(data_dir / "images").layers.seal_old_layers()


def _with_host_root(content: Content) -> Content:
    """Mount the host's root, which every node had up to 0.6.0."""
    return {"mounts": "/:/"} | content


def _with_accepted_gaps(content: Content) -> Content:
    """Accept the gaps for which a rootless node would refuse to restart the pods that it has."""
    pod_gaps = "user-ids,capabilities,image-volumes,ephemeral-storage,process-namespace"
    is_rootless = not content.get("privileged", True)
    return {"accept_gaps": pod_gaps if is_rootless else ""} | content


STEPS = {
    1: Step(settings=_with_old_defaults, files=_mark_new_defaults),
    2: Step(settings=_with_complete_kind_nodes),
    3: Step(files=_record_runtime),
    4: Step(files=_renew_kubeconfig),
    5: Step(files=_stop_inherited_acls),
    6: Step(files=_seal_layers),
    7: Step(settings=_with_host_root),
    8: Step(settings=_with_accepted_gaps),
}
"""Each step, by the version that it leads to. A released step keeps its number and its meaning."""
VERSION = max(STEPS)


def pending(content: Content) -> dict[int, Step]:
    """Return the steps that a cluster has not taken. Raises ClusterError, TypeError."""
    version = content.get("data_version", 0)
    if version > VERSION:
        raise ClusterError(
            f"a newer release has written this cluster's data: it has version {version}, and this"
            f" release reads up to {VERSION}; upgrade Pybernetes"
        )
    return {number: step for number, step in STEPS.items() if number > version}


def upgraded(content: Content) -> Content:
    """Return the settings of any earlier release as today's. Pure. Raises as `pending` does.

    The version stays, because the files have not changed.
    """
    for step in pending(content).values():
        if step.settings:
            content = step.settings(content)
    return {"data_version": 0} | content


def run(data_dir: Path) -> None:
    """Take the pending steps. The caller holds the `directory_lock`.

    Raises ClusterError, OSError.
    """
    path = data_dir / "cluster.json"
    content = json.loads(path.read_text())
    for number, step in pending(content).items():
        if step.files:
            step.files(data_dir)
        if step.settings:
            content = step.settings(content)
        content["data_version"] = number
        replace_file(path, json.dumps(content, indent=2).encode(), 0o666)


def take_new_defaults_marker(data_dir: Path) -> bool:
    """Delete the NEW_DEFAULTS_MARKER, and return whether it existed. Raises OSError."""
    marker = data_dir / NEW_DEFAULTS_MARKER
    is_marked = exists(marker)
    marker.unlink(missing_ok=True)
    return is_marked
