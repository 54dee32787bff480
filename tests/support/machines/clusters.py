"""Forms a cluster of lab machines with the commands that a user runs, and gives it an image."""

import json
from collections.abc import Sequence
from pathlib import Path

from tests.support import image_layers
from tests.support.image_layers import busybox, folder, host_programs, layer, link

from .machine import Machine, Word

IMAGE = "busybox:lab"
"""The image is never pulled. Needs Debian's busybox-static."""
EXTRA_APPLETS = (
    "date",
    "grep",
    "head",
    "hostname",
    "httpd",
    "ip",
    "mkdir",
    "nc",
    "nslookup",
    "ping",
    "tail",
    "timeout",
    "wc",
    "wget",
)
RUNTIME = "--runtime=process"
READY_TIMEOUT = "--timeout=90s"


def form_cluster(
    control_plane: Sequence[Machine], workers: Sequence[Machine] = (), *up_flags: str
) -> None:
    """Run `up` on the first machine and `join` on the others; wait until all nodes are Ready."""
    first, *others = control_plane
    first.pybernetes("up", "--multi-machine", f"--api-address={first.address}", RUNTIME, *up_flags)
    for machine in others:
        join(machine, first, control_plane=True)
    for machine in workers:
        join(machine, first)
    wait_until_ready(first, *control_plane, *workers)


def join(machine: Machine, through: Machine, *flags: str, control_plane: bool = False) -> str:
    """Join a machine with a new token of a control-plane machine; return the output of `join`."""
    role = ["--control-plane"] if control_plane else []
    token = new_token(through, control_plane=control_plane)
    return machine.pybernetes("join", through.address, f"--token={token}", *role, RUNTIME, *flags)


def new_token(machine: Machine, *, control_plane: bool = False) -> str:
    """Create a join token on a control-plane machine."""
    role = ["--control-plane"] if control_plane else []
    return machine.pybernetes("token", "create", *role).strip()


def error_of(machine: Machine, *arguments: Word) -> str:
    """Return the error message of a `pybernetes` command that must fail."""
    result = machine.attempt("pybernetes", *arguments)
    assert (result.returncode, "Traceback" in result.stderr) == (1, False), (
        result.stdout + result.stderr
    )
    return result.stderr


def states(machine: Machine) -> dict[str, str]:
    """Return the state of each machine by name, as `pybernetes status` reports it."""
    machines = json.loads(machine.pybernetes("status", "--json"))["machines"]
    return {each["name"]: each["state"] + " unfenced" * each["is_unfenced"] for each in machines}


def wait_until_ready(through: Machine, *machines: Machine) -> None:
    """Wait until the Nodes of these machines exist and are Ready."""
    nodes = [f"node/{machine.name}" for machine in machines]
    through.kubectl("wait", *nodes, "--for=create", "--for=condition=Ready", READY_TIMEOUT)


def load_busybox(*machines: Machine, programs: Sequence[Path] = ()) -> None:
    """Load IMAGE on machines that are part of a cluster; `programs` of the host go into /bin."""
    load_on_machines(busybox_archive(programs), *machines)


def load_on_machines(archive: bytes, *machines: Machine) -> None:
    """Load an image on machines that are part of a cluster."""
    for machine in machines:
        path = machine.directory / "image.tar"
        path.write_bytes(archive)
        machine.pybernetes("load", path)


def busybox_archive(programs: Sequence[Path] = ()) -> bytes:
    """Return IMAGE as `docker save` writes it."""
    applets = [link(f"bin/{name}", "busybox") for name in EXTRA_APPLETS]
    layers = (busybox(), layer(folder("tmp", 0o1777), *applets, *host_programs(*programs)))
    return image_layers.archive(IMAGE, *layers, Env=["PATH=/bin"], Cmd=["sh"])
