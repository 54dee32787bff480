"""The host's Docker Engine on a lab machine. It needs the requirements in `REQUIREMENTS`."""

import json

from pybernetes.machinery.resource import Json

from .machine import Machine

REQUIREMENTS = ("dockerd", "iptables", "systemd")


def start_docker(machine: Machine, settings: Json | None = None) -> None:
    """Start the engine at the default socket of a machine that has systemd."""
    machine.env |= {"DOCKER_HOST": "unix:///run/docker.sock", "DOCKER_CONTEXT": "default"}
    config_file = machine.directory / "daemon.json"
    config_file.write_text(json.dumps(settings or {}))
    machine.run(
        "systemd-run",
        "--unit=docker",
        "--service-type=notify",
        "--property=Delegate=yes",
        "dockerd",
        f"--data-root={machine.directory}/docker",
        f"--config-file={config_file}",
        "--exec-opt=native.cgroupdriver=cgroupfs",
    )
