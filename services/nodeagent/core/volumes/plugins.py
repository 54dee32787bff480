"""The names of the kubelet's volume plugins, which label volume metrics. Pure."""

from typing import Final

from pybernetes.api.core_v1 import Volume

from .kinds import Content, Csi, Host, Local, Remote

CSI: Final = "kubernetes.io/csi"
_BY_SOURCE: Final = {
    "projected": "projected",
    "config_map": "configmap",
    "secret": "secret",
    "downward_api": "downward-api",
    "empty_dir": "empty-dir",
    "host_path": "host-path",
    "nfs": "nfs",
    "image": "image",
}
_BY_CONTENT: Final[dict[type, str]] = {Host: "host-path", Local: "local-volume", Remote: "nfs"}


def plugin_of(volume: Volume, content: Content | None = None) -> str:
    """Return a volume's plugin; "" if there is none, or for a PVC without its `content`."""
    csi = content if isinstance(content, Csi) else volume.csi
    if csi is not None:
        return f"{CSI}:{csi.driver}"
    names = (name for source, name in _BY_SOURCE.items() if getattr(volume, source) is not None)
    name = next(names, None) or _BY_CONTENT.get(type(content))
    return f"kubernetes.io/{name}" if name else ""
