"""The command `pybernetes console`."""

import argparse
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from . import places
from .commands import Commands, control_plane
from .spec import ClusterError, ClusterSpec

DEFAULT_PORT = 7780
PORT_MAX = 65535


def add_commands(commands: Commands) -> None:
    """Add the command and its flags."""
    help = "Open a web console for a cluster, on 127.0.0.1."
    add = commands.add_for_cluster("console", _console, help).add_argument
    add("--kubeconfig", metavar="FILE", help="use this file's cluster and user, not the admin")
    add("--context", default="", metavar="NAME", help="with --kubeconfig: the context to use")
    add("--port", type=_port, help=f"0 is any free port (default {DEFAULT_PORT} if it is free)")
    add("--no-browser", action="store_true", help="only print the login link")


def _port(text: str) -> int:
    with suppress(ValueError):
        if 0 <= int(text) <= PORT_MAX:
            return int(text)
    raise argparse.ArgumentTypeError(f"must be a number from 0 to {PORT_MAX}: {text!r}")


def _console(arguments: argparse.Namespace) -> int:
    ports = (DEFAULT_PORT, 0) if arguments.port is None else (arguments.port,)
    with _kubeconfig(arguments) as (kubeconfig, spec):
        from pybernetes.console import app

        from .why_report import addresses_of, local_cluster

        options = app.Options(
            kubeconfig,
            arguments.context,
            ports,
            not arguments.no_browser,
            lambda access: addresses_of(spec or local_cluster(access)),
        )
        try:
            app.run(options, partial(print, flush=True))
        except app.ConsoleError as error:
            raise ClusterError(str(error)) from None
    return 0


@contextmanager
def _kubeconfig(arguments: argparse.Namespace) -> Iterator[tuple[Path, ClusterSpec | None]]:
    if arguments.kubeconfig is not None:
        if arguments.name is not None or arguments.data_dir is not None:
            raise ClusterError("--kubeconfig cannot be combined with --name or --data-dir")
        yield places.expand(Path(arguments.kubeconfig)), None
        return
    if arguments.context:
        raise ClusterError("--context needs --kubeconfig")
    from tempfile import TemporaryDirectory

    spec = control_plane(arguments)
    with TemporaryDirectory(prefix="pybernetes-console-") as scratch:
        yield _admin_kubeconfig(spec, Path(scratch)), spec


def _admin_kubeconfig(spec: ClusterSpec, scratch: Path) -> Path:
    """Write one that names the files in pki/: clients reload those when they are renewed."""
    import orjson

    from pybernetes.client.kubeconfig import KubeconfigError, load

    from .kubeconfig import admin_tree

    tree = admin_tree(spec)
    cluster, files = tree["clusters"][0]["cluster"], spec.pki.absolute()
    del cluster["certificate-authority-data"]
    cluster["certificate-authority"] = str(files / "ca.crt")
    user = {"client-certificate": str(files / "admin.crt"), "client-key": str(files / "admin.key")}
    tree["users"][0]["user"] = user
    with suppress(KubeconfigError):  # the user may have deleted or rewritten it
        namespace = load(scratch, spec.kubeconfig, spec.context).namespace
        tree["contexts"][0]["context"]["namespace"] = namespace
    path = scratch / "kubeconfig"
    path.write_bytes(orjson.dumps(tree))
    return path
