"""A recent Docker Engine on a lab machine, with the defaults of Docker 29.

It needs the requirement `recent-docker`. Docker 29 uses the containerd image store, gives
containers a soft limit of 1,024 open files, and refuses clients older than API 1.44.
"""

import json
import os
import resource

from ..requirements import BUILDKIT
from .systemd_machine import SystemdMachine

PATH = f"{BUILDKIT}/usr/bin:{BUILDKIT}/usr/sbin:{os.environ['PATH']}"
OPEN_FILES_MAX = min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], 524_288)
"""The hard limit of containers: systemd's default, if this host allows it."""


def start_docker(machine: SystemdMachine) -> None:
    """Start the engine at the default socket, and put its client on the machine's PATH."""
    open_files = {"Name": "nofile", "Soft": 1024, "Hard": OPEN_FILES_MAX}
    settings = {
        "data-root": f"{machine.directory}/docker",
        "default-ulimits": {"nofile": open_files},
        "exec-opts": ["native.cgroupdriver=cgroupfs"],
        "features": {"containerd-snapshotter": True},
    }
    settings_file = machine.directory / "daemon.json"
    settings_file.write_text(json.dumps(settings))
    machine.run(
        "systemd-run",
        "--unit=docker",
        "--collect",
        "--service-type=notify",
        "--property=Delegate=yes",
        f"--property=LimitNOFILE={OPEN_FILES_MAX}",
        f"--setenv=PATH={PATH}",
        "--setenv=DOCKER_MIN_API_VERSION=1.44",
        f"{BUILDKIT}/usr/sbin/dockerd",
        f"--config-file={settings_file}",
    )
    machine.env |= {
        "PATH": f"{machine.bin}:{PATH}",
        "DOCKER_HOST": "unix:///run/docker.sock",
        "DOCKER_CONTEXT": "default",
    }
