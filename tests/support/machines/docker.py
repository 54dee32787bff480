"""The host's Docker Engine on a lab machine. It needs the requirements in `REQUIREMENTS`."""

from .machine import Machine

REQUIREMENTS = ("dockerd", "iptables", "systemd")


def start_docker(machine: Machine) -> None:
    """Start the engine at the default socket of a machine that has systemd."""
    machine.env |= {"DOCKER_HOST": "unix:///run/docker.sock", "DOCKER_CONTEXT": "default"}
    (settings := machine.directory / "daemon.json").write_text("{}")
    machine.run(
        "systemd-run",
        "--unit=docker",
        "--service-type=notify",
        "--property=Delegate=yes",
        "dockerd",
        f"--data-root={machine.directory}/docker",
        f"--config-file={settings}",
        "--exec-opt=native.cgroupdriver=cgroupfs",
    )
