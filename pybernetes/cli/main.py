"""The command `pybernetes`: whole clusters on this machine."""

import argparse
import os
import shlex
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

import orjson

import pybernetes
from pybernetes.cluster import control, data_dirs, forks, plan, run_dir
from pybernetes.cluster.pki import renewal
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load
from pybernetes.operations import status
from pybernetes.operations.machines import local
from pybernetes.operations.table import table
from pybernetes.operations.up import purge, stop

from . import backup as backup_commands
from . import console, up
from . import doctor as doctor_command
from . import machines as machines_cli
from . import rotate as rotation_commands
from . import systemd as systemd_commands
from .arguments import (
    Commands,
    control_plane,
    data_dir,
    existing,
    other_users_cluster,
    require_control_plane,
)
from .why import command as why_command


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command; 0 done, 1 failed with a message, 2 wrong usage."""
    given = sys.argv[1:] if argv is None else argv
    if argv is None and Path(sys.argv[0]).name.partition("-")[0] == "kind":  # a link to us
        given = ["kind", *given]
    arguments = argparse.Namespace()
    try:
        _open_standard_streams()
        if given and given[0] == "kind":  # which has its own parser
            arguments = argparse.Namespace(command=_kind, rest=given[1:])
        else:
            build_parser().parse_args(given or ["--help"], arguments)
        code = _run(given, arguments)
        sys.stdout.flush()
        return code
    except (ClusterError, UnicodeError) as error:
        print(f"pybernetes: {error}", file=sys.stderr)
        return 1
    except BrokenPipeError:  # as in `pybernetes list | head -1`
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 1
    except BlockingIOError:
        print(f"pybernetes: {forks.TOO_MANY}", file=sys.stderr)
        return 1
    except OSError as error:  # a full disk, another user's directory
        where = error.filename or (data_dir(arguments) if "data_dir" in arguments else "")
        print(f"pybernetes: {where}: {error.strerror or error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("pybernetes: interrupted", file=sys.stderr)
        return 130


def _run(given: Sequence[str], arguments: argparse.Namespace) -> int:
    is_in_docker = getattr(arguments, "in_docker", False)
    with suppress(ClusterError):  # the command reports an invalid directory, if it needs one
        is_in_docker |= "data_dir" in arguments and data_dirs.is_in_docker(data_dir(arguments))
    if is_in_docker:
        from . import in_docker

        return in_docker.run(given, arguments)
    is_start = given[0] in ("up", "restore", "join") or (given[0] == "kind" and "create" in given)
    if is_start and sys.platform != "linux":
        raise ClusterError(
            f"a cluster needs Linux, and this is {sys.platform}; run one in Docker with"
            " `pybernetes up --in-docker`"
        )
    return int(arguments.command(arguments))


def _open_standard_streams() -> None:
    """Replace closed standard streams with /dev/null, so that no socket gets their descriptors."""
    for name in ("stdin", "stdout", "stderr"):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), "w", closefd=False))


class _Version(argparse._VersionAction):
    """Looks the version up only when it is asked for."""

    def __call__(self, *arguments: Any, **options: Any) -> None:
        self.version = f"pybernetes {pybernetes.__version__}"
        super().__call__(*arguments, **options)


def build_parser() -> argparse.ArgumentParser:
    """Return the parser of all subcommands; docs/cli.md is generated from it."""
    parser = argparse.ArgumentParser(
        prog="pybernetes", description="Run Kubernetes clusters on this machine."
    )
    parser.add_argument("--version", action=_Version)
    commands = Commands(parser)
    command, of_one = commands.add, commands.add_for_cluster
    up.add_commands(commands)
    down = of_one("down", _down, "Stop a cluster and its pods. Its data is kept.")
    down.add_argument("--purge", action="store_true", help="also delete the data directory")
    backup_commands.add_commands(commands)
    rotation_commands.add_commands(commands)
    loading = of_one("load", _load, "Load local images into the nodes, without a registry.")
    loading.add_argument(
        "sources",
        nargs="+",
        metavar="IMAGE|ARCHIVE",
        help="Docker or Podman image, `docker save` archive, or OCI layout (directory or tar file)",
    )
    loading.add_argument(
        "--as", dest="tag", default="", metavar="NAME", help="name for the image; not with CRI"
    )
    of_one("images", _images, "List the images of a cluster that uses the process runtime.")
    showing = of_one("status", _status, "Show the state of a cluster's processes.")
    showing.add_argument(
        "-v", "--verbose", action="store_true", help="also show controllers and proxy routes"
    )
    why_command.add_commands(commands)
    doctor_command.add_commands(commands)
    console.add_commands(commands)
    _add_chaos(of_one("chaos", _chaos, "Kill and freeze a cluster's processes; report the impact."))
    _add_monitoring(of_one("monitoring", _monitoring, "Configure Prometheus and Grafana."))
    listing = command("list", _list, "List all clusters.")
    for sub in (showing, listing):
        sub.add_argument("--json", action="store_true", help="print JSON")
    of_one("kubeconfig", _kubeconfig, "Print the admin kubeconfig.")
    machines_cli.add_commands(commands)
    env = of_one("env", _env, "Print shell exports for kubectl, envtest and gRPC clients.")
    env.add_argument("--store", action="store_true", help="print those for etcdctl and snapshots")
    protos = command("protos", _protos, "Write the .proto files of the gRPC APIs to a directory.")
    protos.add_argument("directory", metavar="DIR", type=Path, help="output, for protoc -I DIR")
    systemd_commands.add_commands(commands)
    command("kind", _kind, "Manage clusters with kind's arguments.")
    return parser


def _add_chaos(chaos: argparse.ArgumentParser) -> None:
    chaos.add_argument("--seed", type=int, help="seed of the fault schedule (default: random)")
    chaos.add_argument("--seconds", type=float, default=60, help="duration (default 60)")
    chaos.add_argument(
        "--faults", default="kill,freeze", help="any of kill, freeze, disk (default kill,freeze)"
    )
    chaos.add_argument(
        "--targets", default="", help="processes to disrupt, such as proxy,node-1 (default: all)"
    )
    chaos.add_argument("--url", default="", help="application URL to poll; failed GETs are counted")


def _add_monitoring(monitoring: argparse.ArgumentParser) -> None:
    add = monitoring.add_argument
    add("directory", metavar="DIR", help="output: configuration, token, alerts and dashboards")
    add(
        "--prometheus-port",
        type=int,
        default=9090,
        metavar="PORT",
        help="where Prometheus listens, and Grafana finds it (default 9090)",
    )


def _down(arguments: argparse.Namespace) -> int:
    if load(directory := data_dir(arguments)) is None:
        other = other_users_cluster(arguments)
        print(f"There is no cluster in {directory}; nothing to stop.{other}")
        return 0
    spec = existing(arguments)
    stop(spec, run_dir.locked_by(spec.run))
    if arguments.purge:
        if spec.machine and not (spec.data_dir / local.REMOVED).exists():
            print(f"If other machines remain, run `pybernetes remove {spec.machine}` on one.")
        purge(spec.data_dir)
    print("The cluster is down." + ("" if arguments.purge else f" Data directory: {spec.data_dir}"))
    return 0


def _load(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.images import load_image

    spec = existing(arguments)
    for source in arguments.sources:
        for name in load_image(spec, source, arguments.tag):
            print(f"Loaded {name}")
    return 0


def _images(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.images import images_of

    rows = [
        (name, each.image.id[7:19], f"{each.image.size_bytes / 1e6:.1f} MB")
        for each in images_of(existing(arguments))
        for name in [name for name in each.names if "@" not in name] or each.names or ("-",)
    ]
    print(*table(("NAME", "ID", "SIZE"), sorted(rows)), sep="\n")
    return 0


def _status(arguments: argparse.Namespace) -> int:
    spec = existing(arguments)
    found = status.observe(spec)
    if found is None:
        print("The cluster is down.")
        local.require_member(spec)
        return 1
    from pybernetes.cluster.pki import phases, rotation_state
    from pybernetes.operations.backup import history

    rotation = rotation_state.load(spec)
    backups = history.read(spec)
    expiry, urls, reports, machines = renewal.expiry(spec), status.urls(spec), {}, {}
    grpc = {} if spec.worker else plan.grpc_access(spec)
    if arguments.verbose:
        from pybernetes.operations import details

        reports = details.observe(require_control_plane(spec))
    if spec.machine:
        from pybernetes.operations.machines import listing

        machines = listing.observe(spec)
    if arguments.json:
        more = {"certificates": expiry, "grpc": grpc, "transport": spec.transport, "urls": urls}
        more |= {"backup": asdict(backups), "rotation": phases.summary(rotation)}
        print(orjson.dumps({**found, **more, **machines, **reports}).decode())
        return 0
    print(status.format_status(found), renewal.format_expiry(expiry), sep="\n")
    if progress := phases.describe(rotation):
        print(progress)
    backup_lines = () if spec.worker else history.format_history(spec, backups)
    for line in (*backup_lines, *status.format_grpc(grpc).splitlines(), *status.format_urls(urls)):
        print(line)
    if machines:
        print("", *listing.lines(machines), sep="\n")
    if arguments.verbose:
        print(details.format_details(reports))
    is_silent = any("error" in each for each in reports.values())
    is_degraded = is_silent or (machines and not listing.is_healthy(machines))
    return 1 if control.unready(spec, found) or renewal.has_expired(expiry) or is_degraded else 0


def _chaos(arguments: argparse.Namespace) -> int:
    from .chaos import run

    seed = int.from_bytes(os.urandom(2)) if arguments.seed is None else arguments.seed
    kinds = arguments.faults.split(",")
    targets = arguments.targets.split(",") if arguments.targets else []
    return run(control_plane(arguments), seed, arguments.seconds, kinds, targets, arguments.url)


def _monitoring(arguments: argparse.Namespace) -> int:
    from .monitoring import run

    print(run(control_plane(arguments), arguments.directory, arguments.prometheus_port))
    return 0


def _kind(arguments: argparse.Namespace) -> int:
    from . import kind

    return kind.main(arguments.rest)


def _list(arguments: argparse.Namespace) -> int:
    rows = [
        {
            "name": found.name,
            "state": _state_of(found),
            "nodes": found.spec.nodes if found.spec else 0,
            "simulated_nodes": found.spec.simulated_nodes if found.spec else None,
            "api": _api_of(found.spec),
            "data_dir": str(found.directory),
        }
        for found in data_dirs.find()
    ]
    if arguments.json:
        print(orjson.dumps(rows).decode())
        return 0
    lines = []
    for row in rows:
        nodes = "+".join(str(each) for each in (row["nodes"], row["simulated_nodes"]) if each)
        cells = (row["name"], row["state"], nodes or "0", row["api"], row["data_dir"])
        lines.append([str(cell or "-") for cell in cells])
    print(*table(("NAME", "STATE", "NODES", "API", "DATA DIRECTORY"), lines), sep="\n")
    return 0


def _state_of(found: data_dirs.Found) -> str:
    if found.supervisor or not data_dirs.is_in_docker(found.directory):
        return found.state
    from pybernetes.operations.in_docker import container

    return "unsupervised" if container.of(found.directory).is_running() else "down"


def _api_of(spec: ClusterSpec | None) -> str:
    return f"{spec.api_address}:{spec.api_port}" if spec and not spec.worker else ""


def _kubeconfig(arguments: argparse.Namespace) -> int:
    from pybernetes.cluster.kubeconfig import render

    print(render(require_control_plane(existing(arguments))), end="")
    return 0


def _env(arguments: argparse.Namespace) -> int:
    """Print what kubectl, client libraries, controller-runtime's envtest and gRPC clients read."""
    spec = require_control_plane(existing(arguments))
    variables = {"KUBECONFIG": str(spec.kubeconfig), "USE_EXISTING_CLUSTER": "true"}
    for name, value in plan.grpc_access(spec).items():
        variables[f"PYBERNETES_GRPC_{name.upper()}"] = value
    for name, value in (plan.store_environment(spec) if arguments.store else variables).items():
        print(f"export {name}={shlex.quote(value)}")
    return 0


def _protos(arguments: argparse.Namespace) -> int:
    from .protos import write

    directory = data_dirs.expand(arguments.directory)
    print(f"Wrote {write(directory)} .proto files to {directory}")
    return 0
