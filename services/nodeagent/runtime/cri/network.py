"""The CNI setup that connects the pods of a CRI runtime to our bridge.

Such a runtime makes a pod's network namespace and lets a plugin fill it, by the Container Network
Interface. Ours is a script of a few lines: it tells the runtime the address that the agent has
noted for the pod, and the agent itself joins the namespace to the bridge, as it does for Docker.
Source: CNI specification 1.0.0.
"""

import json
import os
from collections.abc import Mapping
from ipaddress import IPv4Interface
from pathlib import Path

from pybernetes.machinery.dataclass import dataclass

NOTES = Path("/run/pybernetes/cni")
"""What pods' addresses are, by uid: for all agents of this machine, as the plugin is."""
CONFIGURATION = "10-pybernetes.conflist"
PLUGIN, LOOPBACK = "pybernetes", "loopback"
USUAL_PLUGINS, USUAL_CONFIGURATIONS = "/opt/cni/bin", "/etc/cni/net.d"
VERSION = "0.3.1"
SCRIPT = f"""#!/bin/sh
# Made by Pybernetes' node agent, which joins pods to its bridge itself. A CNI plugin.
uid=${{CNI_ARGS##*K8S_POD_UID=}}
note={NOTES}/${{uid%%;*}}
case "$CNI_COMMAND:$CNI_IFNAME" in
VERSION:*) echo '{{"cniVersion": "{VERSION}", "supportedVersions": ["{VERSION}"]}}' ;;
ADD:lo) echo '{{"cniVersion": "{VERSION}"}}' ;;
ADD:*)
    cat "$note" 2>/dev/null && exit
    echo '{{"cniVersion": "{VERSION}", "code": 100, "msg": "not a pod of Pybernetes"}}'
    exit 1 ;;
esac
"""


@dataclass(frozen=True, slots=True)
class Folders:
    """Where a runtime looks for plugins and for what they are to do."""

    plugins: Path
    configurations: Path


def folders(info: Mapping[str, str]) -> Folders:
    """Return the folders that a runtime has told of, or the usual ones."""
    told = json.loads(info.get("cniconfig", "{}"))
    plugins = (told.get("PluginDirs") or [USUAL_PLUGINS])[0]
    return Folders(Path(plugins), Path(told.get("PluginConfDir") or USUAL_CONFIGURATIONS))


def install(where: Folders) -> None:
    """Give a runtime that has no network ours; may be repeated."""
    for folder in (where.plugins, where.configurations):
        folder.mkdir(parents=True, exist_ok=True)
    _write(where.plugins / PLUGIN, SCRIPT, 0o755)
    if not (where.plugins / LOOPBACK).exists():  # containerd before 2.0 wants one
        _write(where.plugins / LOOPBACK, SCRIPT, 0o755)
    tree = {"cniVersion": VERSION, "name": PLUGIN, "plugins": [{"type": PLUGIN}]}
    _write(where.configurations / CONFIGURATION, json.dumps(tree), 0o644)


def is_ours(where: Folders) -> bool:
    """Say whether the runtime's pods come to our bridge: the first configuration counts."""
    names = sorted(path.name for path in where.configurations.glob("*.conf*"))
    return names[:1] == [CONFIGURATION]


def note(uid: str, address: IPv4Interface) -> None:
    """Note the address that the plugin is to tell of a pod."""
    tree = {
        "cniVersion": VERSION,
        "interfaces": [{"name": "eth0", "sandbox": "pod"}],
        "ips": [{"version": "4", "interface": 0, "address": str(address)}],
    }
    NOTES.mkdir(parents=True, exist_ok=True)
    _write(NOTES / uid, json.dumps(tree), 0o644)


def forget(uid: str) -> None:
    """Undo `note`."""
    (NOTES / uid).unlink(missing_ok=True)


def _write(path: Path, text: str, mode: int) -> None:
    """Replace a file in one step: other agents, and the runtime, may look at it just now."""
    if path.exists() and path.read_text() == text:
        return
    fresh = path.with_name(f".{path.name}.{os.getpid()}")
    fresh.write_text(text)
    fresh.chmod(mode)
    fresh.replace(path)
