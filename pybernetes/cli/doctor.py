"""The command line of `pybernetes doctor`."""

import argparse

from pybernetes.cluster.spec import load
from pybernetes.machinery.names import PORT_MAX

from .arguments import Commands, data_dir, existing_cluster


def add_command(commands: Commands) -> None:
    help = "Check this host and start a test pod, in a temporary cluster if none is running."
    add = commands.add_for_cluster("doctor", _doctor, help).add_argument
    add("--json", action="store_true", help="print JSON")
    help = "also test egress: connect from the pod to this address"
    add("--outside", metavar="HOST:PORT", type=_address, help=help)


def _address(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    if not (host and port.isascii() and port.isdigit() and 0 < int(port) <= PORT_MAX):
        raise argparse.ArgumentTypeError(f"must be HOST:PORT, such as example.com:443: {text!r}")
    return host, int(port)


def _doctor(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.doctor.report import run

    # A cluster that the user names must exist. If none is named and there is no default cluster,
    # only the host is checked.
    is_named = arguments.name is not None or arguments.data_dir is not None
    spec = existing_cluster(arguments) if is_named or load(data_dir(arguments)) else None
    return run(spec, arguments.outside, as_json=arguments.json)
