"""The CNI setup that connects the pods of a CRI runtime to our bridge.

The runtime creates a pod's network namespace and calls a CNI plugin to configure it. Our plugin is
a short script that only returns the address that the agent has recorded for the pod; the agent
itself connects the namespace to the bridge, as it does for Docker. Source: CNI specification 1.0.0.
"""

import json
import os
from collections.abc import Mapping
from ipaddress import IPv4Interface
from pathlib import Path

from pybernetes.primitives.dataclass import dataclass

RESULTS_DIR = Path("/run/pybernetes/cni")
"""The CNI result of each pod, by UID; shared by all agents of the host, like the plugin."""
CONFIGURATION = "10-pybernetes.conflist"
PLUGIN = "pybernetes"
LOOPBACK = "loopback"
DEFAULT_PLUGIN_DIR = "/opt/cni/bin"
DEFAULT_CONFIG_DIR = "/etc/cni/net.d"
VERSION = "0.3.1"
SCRIPT = f"""#!/bin/sh
# Made by Pybernetes' node agent, which joins pods to its bridge itself. A CNI plugin.
uid=${{CNI_ARGS##*K8S_POD_UID=}}
note={RESULTS_DIR}/${{uid%%;*}}
case "$CNI_COMMAND:$CNI_IFNAME" in
VERSION:*) echo '{{"cniVersion": "{VERSION}", "supportedVersions": ["{VERSION}"]}}' ;;
ADD:lo) echo '{{"cniVersion": "{VERSION}"}}' ;;
ADD:*)
    cat "$note" 2>/dev/null && exit
    echo '{{"cniVersion": "{VERSION}", "code": 100, "msg": "not a pod of Pybernetes"}}'
    exit 1 ;;
esac
"""
"""The plugin. It takes the pod's UID from CNI_ARGS, and prints that pod's file in RESULTS_DIR."""


@dataclass(frozen=True, slots=True)
class CniDirs:
    """The runtime's directories for CNI plugins and network configurations."""

    plugins: Path
    configurations: Path


def cni_dirs(info: Mapping[str, str]) -> CniDirs:
    """Return the CNI directories from the runtime's status, or the defaults."""
    cni_config = json.loads(info.get("cniconfig", "{}"))
    plugins = (cni_config.get("PluginDirs") or [DEFAULT_PLUGIN_DIR])[0]
    return CniDirs(Path(plugins), Path(cni_config.get("PluginConfDir") or DEFAULT_CONFIG_DIR))


def install(dirs: CniDirs) -> None:
    """Install our CNI plugin and configuration. Idempotent."""
    for directory in (dirs.plugins, dirs.configurations):
        directory.mkdir(parents=True, exist_ok=True)
    _write(dirs.plugins / PLUGIN, SCRIPT, 0o755)
    if not (dirs.plugins / LOOPBACK).exists():  # required by containerd before 2.0
        _write(dirs.plugins / LOOPBACK, SCRIPT, 0o755)
    tree = {"cniVersion": VERSION, "name": PLUGIN, "plugins": [{"type": PLUGIN}]}
    _write(dirs.configurations / CONFIGURATION, json.dumps(tree), 0o644)


def is_active(dirs: CniDirs) -> bool:
    """Return whether our configuration is the active one, which is the first by name."""
    names = sorted(path.name for path in dirs.configurations.glob("*.conf*"))
    return names[:1] == [CONFIGURATION]


def record_address(uid: str, address: IPv4Interface) -> None:
    """Record the address that the plugin returns for a pod."""
    tree = {
        "cniVersion": VERSION,
        "interfaces": [{"name": "eth0", "sandbox": "pod"}],
        "ips": [{"version": "4", "interface": 0, "address": str(address)}],
    }
    RESULTS_DIR.mkdir(parents=True, exist_ok=True)
    _write(RESULTS_DIR / uid, json.dumps(tree), 0o644)


def forget(uid: str) -> None:
    """Remove a pod's recorded address."""
    (RESULTS_DIR / uid).unlink(missing_ok=True)


def _write(path: Path, text: str, mode: int) -> None:
    """Replace a file atomically, since other agents and the runtime may be reading it."""
    if path.exists() and path.read_text() == text:
        return
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    temporary.write_text(text)
    temporary.chmod(mode)
    temporary.replace(path)
