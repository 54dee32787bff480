"""The command `pybernetes console`."""

import argparse
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from pybernetes.cluster import data_dirs, hints
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux.temporary import temporary_directory
from pybernetes.machinery.names import PORT_MAX

from .arguments import Commands, running_control_plane

if TYPE_CHECKING:
    from pybernetes.client.kubeconfig import Access

DEFAULT_PORT = 7780


def add_command(commands: Commands) -> None:
    help = "Open a web console for a cluster, on 127.0.0.1."
    add = commands.add_for_cluster("console", _console, help).add_argument
    add("--kubeconfig", metavar="FILE", help="use this file's cluster and user, not the admin")
    add("--context", default="", metavar="NAME", help="with --kubeconfig: the context to use")
    add(
        "--port",
        type=_parse_port,
        help=f"0 is any free port (default {DEFAULT_PORT} if it is free)",
    )
    add("--no-browser", action="store_true", help="only print the login link")


def _parse_port(text: str) -> int:
    with suppress(ValueError):
        if 0 <= int(text) <= PORT_MAX:
            return int(text)
    raise argparse.ArgumentTypeError(f"must be a number from 0 to {PORT_MAX}: {text!r}")


def _console(arguments: argparse.Namespace) -> int:
    credentials: Path | Access
    spec = None
    if arguments.kubeconfig is None:
        if arguments.context:
            raise ClusterError("--context needs --kubeconfig")
        spec = running_control_plane(arguments)
        credentials = _admin_access(spec)
    elif arguments.name is not None or arguments.data_dir is not None:
        raise ClusterError("--kubeconfig cannot be combined with --name or --data-dir")
    else:
        credentials = data_dirs.expand(arguments.kubeconfig)
    from pybernetes.cluster import current
    from pybernetes.console import app

    from .why.report import addresses_of

    if isinstance(credentials, Path):
        spec = current.of_kubeconfig(credentials, arguments.context)
    ports = (DEFAULT_PORT, 0) if arguments.port is None else (arguments.port,)  # tried in order
    options = app.Options(
        credentials=credentials,
        context=arguments.context,
        ports=ports,
        opens_browser=not arguments.no_browser,
        components=addresses_of(spec),
        hint=partial(hints.with_flag, flag=hints.flag_for(spec.data_dir) if spec else ""),
        faults=spec.faults if spec else None,
    )
    try:
        app.run(options, partial(print, flush=True))
    except app.ConsoleError as error:
        raise ClusterError(str(error)) from None
    return 0


def _admin_access(spec: ClusterSpec) -> "Access":
    """Return the administrator's access to a cluster.

    It uses the files in pki/, not the kubeconfig's copies: clients reload them after a renewal.
    """
    from pybernetes.client.kubeconfig import Access, KubeconfigError, load
    from pybernetes.component.trust import TlsFiles

    namespace = "default"
    # Only the namespace comes from the kubeconfig, which a user's edit may have made invalid.
    with temporary_directory() as scratch_dir, suppress(KubeconfigError):
        namespace = load(scratch_dir, spec.kubeconfig, spec.context).namespace
    return Access(f"{spec.api_address}:{spec.api_port}", TlsFiles.of_admin(spec.pki), namespace)
