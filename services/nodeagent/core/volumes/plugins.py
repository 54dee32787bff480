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
    """Return the name of a volume's plugin, such as "kubernetes.io/secret"; "" if it is unknown.

    `content` is what the volume resolves to on the node. It is needed for a PVC, whose plugin
    depends on the PV behind it.
    """
    csi = content if isinstance(content, Csi) else volume.csi
    if csi is not None:
        return f"{CSI}:{csi.driver}"
    names = (name for source, name in _BY_SOURCE.items() if getattr(volume, source) is not None)
    name = next(names, None) or _BY_CONTENT.get(type(content))
    return f"kubernetes.io/{name}" if name else ""
