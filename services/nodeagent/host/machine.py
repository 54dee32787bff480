"""Reads information about the host from the kernel."""

import os
import platform
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from pybernetes.contracts import node_agents, node_size
from pybernetes.formats import os_release, proc_files
from pybernetes.linux.files import read_if_present
from pybernetes.linux.machine import boot_id, meminfo

from ..config import Config
from ..core.node.report import Machine, capacity_of, memory_of
from ..core.node.settings import Settings

HUGE_PAGES: Final = Path("/sys/kernel/mm/hugepages")
UID_MAP: Final = "/proc/self/uid_map"
HOST_UID_MAP: Final = [proc_files.IdRange(first=0, outer_first=0, length=4294967295)]
"""The ranges of `UID_MAP` outside any user namespace: every UID maps to itself."""
REBOOTED: Final = "rebooted"
"""The file whose modification time identifies the last boot after `pybernetes node stop`."""


def measure(config: Config) -> Machine:
    """Read the node's capacity and the host's identity. Blocks for under a millisecond.

    The disk size is that of the file system of the data directory.
    """
    memory = memory_of(meminfo())
    disk = shutil.disk_usage(config.data_dir if config.data_dir.exists() else "/")
    machine_id = read_if_present("/etc/machine-id")
    uid_map = proc_files.parse_id_map(read_if_present(UID_MAP))
    return Machine(
        # --node-cpu and --node-memory override the host's values. They are 0 if not set.
        cpus=node_size.cpu_milli(config.node_cpu) / 1000 or os.cpu_count() or 1,
        memory_kib=node_size.memory_kib(config.node_memory) or memory.total_kib,
        swap_kib=memory.swap_kib,
        disk_bytes=disk.total,
        kernel=platform.release(),
        os_image=_os_image(),
        machine_id=machine_id,
        system_uuid=read_if_present("/sys/class/dmi/id/product_uuid") or machine_id,
        boot_id=_node_boot_id(config.data_dir),
        architecture=platform.machine(),
        is_in_user_namespace=uid_map not in ([], HOST_UID_MAP),
        huge_pages=_huge_pages(),
    )


def _node_boot_id(data_dir: Path) -> str:
    """Return the machine's boot ID, with another last group if the node has rebooted by itself."""
    reboot = last_reboot(data_dir)
    return f"{node_agents.machine_part(boot_id())}-{reboot}" if reboot else boot_id()


def last_reboot(data_dir: Path) -> str:
    """Return an ID of the node's last boot after `pybernetes node stop`; "" if there was none."""
    try:
        rebooted_ns = (data_dir / REBOOTED).stat().st_mtime_ns
    except FileNotFoundError:
        return ""
    return f"{rebooted_ns % (1 << 48):012x}"


def _huge_pages() -> dict[int, int]:
    """Return the number of huge pages of each size, which is in KiB."""
    counts = {}
    for directory in sorted(HUGE_PAGES.glob("hugepages-*")):
        size_kib = int(directory.name.removeprefix("hugepages-").removesuffix("kB"))
        counts[size_kib] = int(read_if_present(f"{directory}/nr_hugepages") or 0)
    return counts


def allocatable_of(config: Config, settings: Settings) -> Mapping[str, str]:
    """Return the node's allocatable resources, without devices."""
    return capacity_of(measure(config), settings).allocatable


def _os_image() -> str:
    text = read_if_present("/etc/os-release") or read_if_present("/usr/lib/os-release")
    return os_release.pretty_name(text) or platform.system()
