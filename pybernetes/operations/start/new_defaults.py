"""Tells the user of a cluster from 0.6.0 or earlier, once, how to get today's defaults."""

from pybernetes.cluster import migrations
from pybernetes.cluster.settings import HOST, format_flags
from pybernetes.cluster.spec import ClusterSpec

HIDDEN_FILES = (
    "After that, an image's VOLUME below a mount hides the files that the mount has there."
)


def take_notes(spec: ClusterSpec) -> list[str]:
    """Return the note for a cluster that has just been migrated, if it needs one."""
    is_due = migrations.take_new_defaults_marker(spec.data_dir)
    flags = format_flags(_old_settings(spec))
    if not (is_due and flags):
        return []
    place = " on each machine" if spec.machine else ""
    risk = "" if spec.strict else f" {HIDDEN_FILES}"
    return [
        f"Note: this cluster keeps its settings ({' '.join(flags)}), while a new one behaves as"
        f" Kubernetes does. To get the new defaults, run{place}"
        f" `pybernetes down && pybernetes up --strict`.{risk}"
    ]


def _old_settings(spec: ClusterSpec) -> dict[str, str | bool]:
    """Return the settings that `up --strict` would change, and that matter to this cluster."""
    settings: dict[str, str | bool] = {}
    if not spec.strict:
        settings["strict"] = False
    if spec.runtime in ("auto", "process"):
        if spec.images != "always":
            settings["images"] = spec.images
        if not spec.privileged and spec.rootless_network == HOST:
            settings["rootless_network"] = HOST
    return settings
