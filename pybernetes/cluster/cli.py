"""The command `pybernetes`: whole clusters on this machine."""

import argparse
import os
import shlex
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import orjson

from pybernetes import __version__
from pybernetes.component.rpc_pair import VARIABLE, Pair
from pybernetes.machinery.errors import ApiError

from . import control, leftovers, places, plan, renewal, status
from .spec import CLUSTERS, CONTAINERD, ClusterError, ClusterSpec, load
from .up import bring_up, prepare, stop, supervise

UP_TIMEOUT_S = 120
SHAPE = (
    *("stores", "nodes", "runtime", "cri_socket", "images", "api_address", "api_port"),
    *("pod_cidr", "service_cidr", "scheduler_config", "simulated_nodes", "simulated_config"),
    *("certificate_lifetime", "transport"),
)


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command; 0 done, 1 failed with a message, 2 wrong usage."""
    given = sys.argv[1:] if argv is None else argv
    arguments = _parser().parse_args(given or ["--help"])
    try:
        command: Callable[[argparse.Namespace], int] = arguments.command
        code = command(arguments)
        sys.stdout.flush()
        return code
    except ClusterError as error:
        print(f"pybernetes: {error}", file=sys.stderr)
        return 1
    except BrokenPipeError:  # as in `pybernetes list | head -1`
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 1
    except OSError as error:  # a full disk, another user's directory, too many processes
        where = error.filename or (_directory(arguments) if "data_dir" in arguments else "")
        print(f"pybernetes: {where}: {error.strerror or error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("pybernetes: interrupted", file=sys.stderr)
        return 130


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="pybernetes", description=__doc__)
    parser.add_argument("--version", action="version", version=f"pybernetes {__version__}")
    commands = parser.add_subparsers(required=True, metavar="COMMAND")

    def command(name: str, run: Callable[[argparse.Namespace], int], help: str) -> Any:
        sub = commands.add_parser(name, help=help, description=help)
        sub.set_defaults(command=run)
        return sub

    def of_one(name: str, run: Callable[[argparse.Namespace], int], help: str) -> Any:
        sub = command(name, run, help)
        which = sub.add_mutually_exclusive_group()
        which.add_argument("--name", help="which cluster, where there are several")
        which.add_argument("--data-dir", help=f"where it lives (default {places.home()})")
        return sub

    up = of_one("up", _up, "Bring a cluster up, or find it up, and wait until it is ready.")
    _add_shape(up)
    down = of_one("down", _down, "Stop a cluster and its pods; the objects are kept.")
    down.add_argument("--purge", action="store_true", help="remove the data directory too")
    loading = of_one(
        "load", _load, "Bring images that were built here to the nodes: no registry is needed."
    )
    loading.add_argument(
        "sources",
        nargs="+",
        metavar="IMAGE|ARCHIVE",
        help="one of Docker's or podman's, or what they save; an OCI layout, as directory or file",
    )
    loading.add_argument("--as", dest="tag", default="", help="its name, if the archive has none")
    of_one("images", _images, "Show the images that nodes without Docker have.")
    showing = of_one("status", _status, "Show the processes of a cluster.")
    showing.add_argument(
        "-v", "--verbose", action="store_true", help="also the controllers and the proxy's routes"
    )
    why = of_one("why", _why, "Say why a pod is on its node, or on none.")
    why.add_argument("pod", metavar="pod/NAME")
    why.add_argument("-n", "--namespace", default="default")
    why.add_argument("--node", default="", help="say only what there is about this one")
    _add_chaos(of_one("chaos", _chaos, "Kill and freeze a cluster's processes; report the impact."))
    listing = command("list", _list, "Show all clusters.")
    for sub in (showing, listing):
        sub.add_argument("--json", action="store_true", help="for programs")
    of_one("kubeconfig", _kubeconfig, "Print the administrator's kubeconfig.")
    of_one("token", _token, "Print a kubeconfig with which another node joins within a day.")
    env = of_one("env", _env, 'Print the environment in which test suites find it: eval "$(…)".')
    env.add_argument("--store", action="store_true", help="for etcdctl and backups instead")
    protos = command("protos", _protos, "Write the .proto files of the gRPC APIs to a directory.")
    protos.add_argument("directory", metavar="DIR", type=Path, help="give it to protoc as -I DIR")
    of_one("supervise", _supervise, "Run a cluster in the foreground; `up` does it for you.")
    return parser


def _add_shape(up: argparse.ArgumentParser) -> None:
    """Add what `up` lets one choose about a cluster."""
    up.add_argument("--stores", type=int, help="store members: 1, 3 or 5 (default 1)")
    up.add_argument("--nodes", type=int, help="node agents (default 1)")
    up.add_argument(
        "--simulated-nodes", type=int, help="nodes without machines, to try what large clusters do"
    )
    up.add_argument(
        "--simulated-config",
        type=_whole_path,
        metavar="FILE",
        help="how these are, and what their pods do (YAML)",
    )
    up.add_argument("--runtime", help="auto, process, docker or cri (default auto)")
    up.add_argument("--cri-socket", help=f"of --runtime cri (default {CONTAINERD})")
    up.add_argument(
        "--images",
        help="without Docker: always, never (containers run on this machine's own files), or auto"
        " (an image that is here, or whose command is not; default)",
    )
    up.add_argument(
        "--api-address", help="address of this machine for the API, so that others can join"
    )
    up.add_argument("--api-port", type=int, help="port of the Kubernetes API (default 6443)")
    up.add_argument("--pod-cidr", help="addresses of pods, a /16 (default: a free one)")
    up.add_argument("--service-cidr", help="addresses of Services, a /16 (default: a free one)")
    up.add_argument(
        "--scheduler-config",
        type=_whole_path,
        help="file with a KubeSchedulerConfiguration; '' for none again",
    )
    up.add_argument(
        "--certificate-lifetime",
        metavar="DURATION",
        help="how long certificates are valid, as 24h or 5m; they are renewed (default 8760h)",
    )
    up.add_argument(
        "--transport", help="gRPC implementation: h2 (ours, faster; default) or grpcio (grpc.aio)"
    )
    up.add_argument(
        "--timeout",
        type=float,
        default=UP_TIMEOUT_S,
        help=f"seconds to wait (default {UP_TIMEOUT_S})",
    )
    up.add_argument("--owner", type=int, help="pid of a process with which the cluster ends")


def _add_chaos(chaos: argparse.ArgumentParser) -> None:
    chaos.add_argument("--seed", type=int, help="selects the schedule of faults (default: random)")
    chaos.add_argument("--seconds", type=float, default=60, help="duration (default 60)")
    chaos.add_argument(
        "--faults", default="kill,freeze", help="any of kill, freeze, disk (default kill,freeze)"
    )
    chaos.add_argument("--targets", default="", help="processes, as proxy,node-1 (default: all)")
    chaos.add_argument("--url", default="", help="of your application: failed GETs are counted")


def _whole_path(text: str) -> str:
    """Return where a file is, whoever looks from where; empty for none."""
    return text and str(Path(text).expanduser().resolve())


def _directory(arguments: argparse.Namespace) -> Path:
    if arguments.data_dir is not None:
        return Path(arguments.data_dir).expanduser().resolve()
    return places.directory_of(arguments.name or places.DEFAULT)


def _existing(arguments: argparse.Namespace) -> ClusterSpec:
    directory = _directory(arguments)
    spec = load(directory)
    if spec is None:
        raise ClusterError(f"there is no cluster in {directory}; `pybernetes up` makes one")
    if spec.transport != Pair.H2:  # our own calls too: ngh2 may not be installed
        os.environ.setdefault(VARIABLE, spec.transport)
    return spec


def _running(arguments: argparse.Namespace) -> ClusterSpec:
    spec = _existing(arguments)
    if leftovers.locked_by(spec.run) is None and not leftovers.living(spec.run):
        raise ClusterError(f"{spec.data_dir}: this cluster is down; `pybernetes up` brings it up")
    return spec


def _up(arguments: argparse.Namespace) -> int:
    started_s = time.monotonic()
    given = {name: getattr(arguments, name) for name in SHAPE}
    given = {name: value for name, value in given.items() if value is not None}
    name = "" if arguments.name == places.DEFAULT else arguments.name or ""
    directory = _directory(arguments)
    try:
        spec = bring_up(directory, name, given, arguments.timeout, arguments.owner)
    except KeyboardInterrupt:
        saved = load(directory)
        if saved is not None and leftovers.locked_by(saved.run) is not None:
            print("\nThe cluster still comes up; `pybernetes down` stops it.", file=sys.stderr)
        raise
    print(f"The cluster is up ({time.monotonic() - started_s:.2f} s). Use it with:\n")
    print(f"  export KUBECONFIG={shlex.quote(str(spec.kubeconfig))}\n  kubectl get nodes\n")
    return 0


def _down(arguments: argparse.Namespace) -> int:
    spec = _existing(arguments)
    stop(spec, leftovers.locked_by(spec.run))
    if arguments.purge:
        _purge(spec.data_dir)
    print("The cluster is down." + ("" if arguments.purge else f" Its data: {spec.data_dir}"))
    return 0


def _purge(directory: Path) -> None:
    """Remove a cluster's data; those with names, which live below the home directory, stay."""
    from pybernetes.services.nodeagent.images.folders import remove

    for each in directory.iterdir():
        if each.is_dir() and not each.is_symlink():
            if each.name != CLUSTERS:
                remove(each)
        else:
            each.unlink()
    named = [directory.parent, directory.parent.parent] if directory.parent.name == CLUSTERS else []
    for each in (directory, *named):
        if any(each.iterdir()):
            return
        each.rmdir()


def _load(arguments: argparse.Namespace) -> int:
    from .loading import load_image

    spec = _existing(arguments)
    for source in arguments.sources:
        for name in load_image(spec, source, arguments.tag):
            print(f"Loaded {name}")
    return 0


def _images(arguments: argparse.Namespace) -> int:
    from .loading import images_of

    rows = [
        (name, each.image.id[7:19], f"{each.image.size_bytes / 1e6:.1f} MB")
        for each in images_of(_existing(arguments))
        for name in [name for name in each.names if "@" not in name] or each.names or ("-",)
    ]
    width = max((len(name) for name, *_ in rows), default=len("NAME")) + 2
    print(f"{'NAME':<{width}}{'ID':<14}SIZE")
    for name, id, size in sorted(rows):
        print(f"{name:<{width}}{id:<14}{size}")
    return 0


def _status(arguments: argparse.Namespace) -> int:
    spec = _existing(arguments)
    found = status.observe(spec)
    if found is None:
        print("The cluster is down.")
        return 1
    expiry, grpc = renewal.expiry(spec), plan.grpc_access(spec)
    reports = {}
    if arguments.verbose:
        from . import details

        reports = details.observe(spec)
    if arguments.json:
        more = {"certificates": expiry, "grpc": grpc, "transport": spec.transport}
        print(orjson.dumps({**found, **more, **reports}).decode())
        return 0
    print(status.format_status(found), renewal.format_expiry(expiry), sep="\n")
    print(status.format_grpc(grpc))
    if arguments.verbose:
        print(details.format_details(reports))
    is_silent = any("error" in each for each in reports.values())
    return 1 if control.unready(spec, found) or renewal.has_expired(expiry) or is_silent else 0


def _chaos(arguments: argparse.Namespace) -> int:
    from .chaos.command import run

    seed = int.from_bytes(os.urandom(2)) if arguments.seed is None else arguments.seed
    kinds = arguments.faults.split(",")
    targets = arguments.targets.split(",") if arguments.targets else []
    return run(_running(arguments), seed, arguments.seconds, kinds, targets, arguments.url)


def _why(arguments: argparse.Namespace) -> int:
    from .why import explain

    kind, slash, name = arguments.pod.rpartition("/")
    if slash and kind not in ("pod", "pods", "po"):
        raise ClusterError(f'{arguments.pod}: Invalid value: "{kind}": only pods have a node')
    print(explain(_running(arguments), arguments.namespace, name, arguments.node))
    return 0


def _list(arguments: argparse.Namespace) -> int:
    rows = [
        {
            "name": found.name,
            "state": found.state,
            "nodes": found.spec.nodes if found.spec else 0,
            "simulated_nodes": found.spec.simulated_nodes if found.spec else None,
            "api": f"{found.spec.api_address}:{found.spec.api_port}" if found.spec else "",
            "data_dir": str(found.directory),
        }
        for found in places.find()
    ]
    if arguments.json:
        print(orjson.dumps(rows).decode())
        return 0
    print(f"{'NAME':<14}{'STATE':<14}{'NODES':<7}{'API':<17}DATA DIRECTORY")
    for row in rows:
        nodes = "+".join(str(each) for each in (row["nodes"], row["simulated_nodes"]) if each)
        print(
            f"{row['name'] or '-':<14}{row['state']:<14}{nodes or 0:<7}{row['api'] or '-':<17}"
            f"{row['data_dir']}"
        )
    return 0


def _kubeconfig(arguments: argparse.Namespace) -> int:
    from .kubeconfig import render

    print(render(_existing(arguments)), end="")
    return 0


def _token(arguments: argparse.Namespace) -> int:
    import asyncio

    from .joining import invite

    spec = _existing(arguments)
    try:
        invitation = asyncio.run(invite(spec))
    except ApiError as error:
        raise ClusterError(error.message) from error
    print(invitation, end="")
    return 0


def _env(arguments: argparse.Namespace) -> int:
    """Print what kubectl, client libraries, controller-runtime's envtest and gRPC clients read."""
    spec = _existing(arguments)
    variables = {"KUBECONFIG": str(spec.kubeconfig), "USE_EXISTING_CLUSTER": "true"}
    for name, value in plan.grpc_access(spec).items():
        variables[f"PYBERNETES_GRPC_{name.upper()}"] = value
    for name, value in (plan.store_environment(spec) if arguments.store else variables).items():
        print(f"export {name}={shlex.quote(value)}")
    return 0


def _protos(arguments: argparse.Namespace) -> int:
    from .protos import write

    directory = arguments.directory.expanduser()
    print(f"Wrote {write(directory)} .proto files to {directory}")
    return 0


def _supervise(arguments: argparse.Namespace) -> int:
    saved = _existing(arguments)
    if leftovers.locked_by(saved.run) is not None:
        raise ClusterError(f"{saved.data_dir}: this cluster is up already")
    spec, held = prepare(saved, saved, {})
    os.chdir(spec.data_dir)
    return supervise(spec, [control.listen(spec), *held])
