"""The subcommands of `pybernetes kind`, which `kind` calls with the parsed command line."""

import argparse
import os
import platform
import secrets
import shutil
import sys
import tempfile
from functools import partial
from pathlib import Path

from pybernetes.cluster import data_dirs, directory_lock, hints, kubeconfig
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load
from pybernetes.formats import yaml_values
from pybernetes.formats.platforms import go_architecture
from pybernetes.machinery import durations, releases
from pybernetes.machinery.resource import Json
from pybernetes.operations.doctor import pasting, startup
from pybernetes.operations.inspection import status
from pybernetes.operations.kind import internal, kind_release, kubeconfigs, sudo
from pybernetes.operations.stop.purge import clear_deleted_cluster, stop_and_purge

KIND_PREFIX = "kind-"
"""The prefix of a kind cluster's context, and of its name in other `pybernetes` commands."""
NAME_VARIABLE = "KIND_CLUSTER_NAME"
DEFAULT_NAME = "kind"
TIMEOUT_MIN_S = 300.0

Arguments = argparse.Namespace


def _log(arguments: Arguments, text: str) -> None:
    if not arguments.quiet:
        print(hints.for_cluster(text, arguments.data_dir), file=sys.stderr, flush=True)


def warn(arguments: Arguments, text: str) -> None:
    """Print a warning, even with --quiet."""
    print(hints.for_cluster(f"WARNING: {text}", arguments.data_dir), file=sys.stderr, flush=True)


def _cluster_name(arguments: Arguments, configured: str = "") -> str:
    """Return the cluster's name. `configured` is the name in kind's config file, if any."""
    return arguments.name or os.environ.get(NAME_VARIABLE) or configured or DEFAULT_NAME


def _kind_clusters() -> dict[str, data_dirs.Found]:
    """Return the kind clusters, by their name without KIND_PREFIX."""
    clusters = filter(_is_kind_cluster, data_dirs.find_all())
    return {cluster.name.removeprefix(KIND_PREFIX): cluster for cluster in clusters}


def _is_kind_cluster(cluster: data_dirs.Found) -> bool:
    if not cluster.name.startswith(KIND_PREFIX):
        return False
    if cluster.spec is None:  # it is damaged, but can still be deleted
        return True
    # The copies that our GitHub Actions start are recognized by their context.
    return bool(cluster.spec.kind_nodes) or cluster.spec.context == cluster.name


def _select_cluster(arguments: Arguments) -> ClusterSpec:
    """Return the selected cluster, and note its directory in `arguments`. Raises ClusterError."""
    name = _cluster_name(arguments)
    # Tilt and Skaffold derive the name from the context, which `up --context` can set too.
    by_context = (
        candidate
        for candidate in data_dirs.find()
        if candidate.spec and candidate.spec.context == KIND_PREFIX + name
    )
    cluster = _kind_clusters().get(name) or next(by_context, None)
    arguments.data_dir = cluster and cluster.directory
    if cluster and data_dirs.is_in_docker(cluster.directory):
        raise ClusterError(f'cluster "{name}" runs in Docker; use `pybernetes load`')
    spec = load(cluster.directory) if cluster else None
    if spec is None:
        raise ClusterError(f'no nodes found for cluster "{name}"')
    if getattr(arguments, "nodes", None):
        warn(arguments, "--nodes is ignored: all nodes share their images")
    return spec


def create_cluster(arguments: Arguments) -> None:
    from pybernetes.operations.kind import config, create

    try:
        timeout_s = max(TIMEOUT_MIN_S, durations.parse(arguments.wait) / 1e9)
    except ValueError as error:
        raise ClusterError(f'invalid argument for "--wait" flag: {error}') from error
    kind_config = config.DEFAULT
    try:
        if config_file := arguments.config:
            kind_config = config.parse(
                sys.stdin.buffer.read() if config_file == "-" else Path(config_file).read_bytes()
            )
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise ClusterError(f"failed to create cluster: {config_file}: {reason}") from error
    name = _cluster_name(arguments, kind_config.name)
    kubeconfig_path = kubeconfigs.target(arguments.kubeconfig)
    config.node_names(name, kind_config)  # checks the name
    directory = data_dirs.directory_of(KIND_PREFIX + name)
    arguments.data_dir = directory
    clear_deleted_cluster(directory)
    _refuse_existing(name, directory)
    kubeconfigs.read(kubeconfig_path)  # reject a damaged kubeconfig before anything starts
    _log(arguments, f'Creating cluster "{name}" ...')
    on_warning = partial(warn, arguments)
    spec_overrides = create.spec_fields(name, kind_config, arguments.image, on_warning)
    with directory_lock.held(directory):
        _refuse_existing(name, directory)  # again: only one of two concurrent commands may clean up
        try:
            spec = create.start(directory, spec_overrides, kind_config, timeout_s)
            kubeconfigs.add(kubeconfig_path, kubeconfig.admin_tree(spec))
        except (ClusterError, OSError) as error:
            hint = ""
            if not arguments.retain:
                stop_and_purge(directory)
                hint = "\nThe cluster was deleted; --retain keeps its logs."
            raise ClusterError(f"failed to create cluster: {error}{hint}") from error
    _report_created(arguments, spec)


def _refuse_existing(name: str, directory: Path) -> None:
    """Raise ClusterError if the directory has a cluster, or other files."""
    if data_dirs.has_cluster(directory) or load(directory) is not None:
        text = f'node(s) already exist for a cluster with the name "{name}"'
        raise ClusterError(f"failed to create cluster: {text}")


def _report_created(arguments: Arguments, spec: ClusterSpec) -> None:
    """Print the ports and the restrictions of a new cluster, and how to use it."""
    for node in spec.kind_nodes:
        for address, port, node_port, protocol in node["port_mappings"]:
            target = f"{node['name']}:{node_port}"
            _log(arguments, f" • Port {address}:{port}/{protocol} leads to {target}")
    notes = [str(restriction) for restriction in startup.file_system_restrictions(spec)]
    notes += startup.pod_notes(spec)
    for note in notes:
        warn(arguments, pasting.with_program(hints.for_cluster(note, spec.data_dir)))
    flag = f" --kubeconfig {arguments.kubeconfig}" if arguments.kubeconfig else ""
    _log(arguments, f'Set kubectl context to "{spec.context}"\nYou can now use your cluster with:')
    _log(arguments, f"\nkubectl cluster-info --context {spec.context}{flag}")


def delete_cluster(arguments: Arguments) -> None:
    _delete_named(arguments, _cluster_name(arguments))


def delete_clusters(arguments: Arguments) -> None:
    if not (arguments.all or arguments.names):
        raise ClusterError("no cluster names provided")
    names = list(_kind_clusters()) if arguments.all else arguments.names
    for name in names:
        _delete_named(arguments, name)


def _delete_named(arguments: Arguments, name: str) -> None:
    _log(arguments, f'Deleting cluster "{name}" ...')
    if cluster := _kind_clusters().get(name):
        stop_and_purge(cluster.directory)
    for path in kubeconfigs.paths(arguments.kubeconfig):
        kubeconfigs.remove(path, KIND_PREFIX + name)


def get_clusters(arguments: Arguments) -> None:
    _print_names(arguments, list(_kind_clusters()), "No kind clusters found.")


def get_nodes(arguments: Arguments) -> None:
    name = _cluster_name(arguments)
    specs = [
        cluster.spec
        for cluster_name, cluster in _kind_clusters().items()
        if arguments.all_clusters or cluster_name == name
    ]
    nodes = [spec.node_name(i + 1) for spec in specs if spec for i in range(spec.nodes)]
    scope = "any cluster" if arguments.all_clusters else f'cluster "{name}"'
    _print_names(arguments, nodes, f"No kind nodes found for {scope}.")


def _print_names(arguments: Arguments, names: list[str], if_none: str) -> None:
    if names:
        print(*names, sep="\n")
    else:
        _log(arguments, if_none)


def _kubeconfig_tree(arguments: Arguments, spec: ClusterSpec) -> Json:
    if arguments.internal:
        return internal.kubeconfig_tree(spec, partial(warn, arguments))
    return kubeconfig.admin_tree(spec)


def get_kubeconfig(arguments: Arguments) -> None:
    tree = _kubeconfig_tree(arguments, _select_cluster(arguments))
    print(yaml_values.dump(tree), end="")


def export_kubeconfig(arguments: Arguments) -> None:
    spec = _select_cluster(arguments)
    kubeconfigs.add(kubeconfigs.target(arguments.kubeconfig), _kubeconfig_tree(arguments, spec))
    _log(arguments, f'Set kubectl context to "{spec.context}"')


def load_images(arguments: Arguments) -> None:
    from pybernetes.operations.images.loading import load_image

    from .load import print_note, warn_of_image_store

    spec = _select_cluster(arguments)
    warn_of_image_store(spec)
    for image in arguments.sources:
        for name in load_image(spec, image, "", may_be_file=False, report=print_note):
            _log(arguments, f"Loaded {name}")


def load_images_with_sudo(arguments: Arguments) -> int:
    """Load images into root's cluster, and return the exit code.

    Root has an image store of its own, so it gets the user's built images as archives.
    """
    from pybernetes.engine.images.built import BuiltImage
    from pybernetes.operations.images import local_images

    from .load import print_note

    flags = [f"--name={_cluster_name(arguments)}", f"--verbosity={arguments.verbosity}"]
    if arguments.nodes:
        flags.append(f"--nodes={arguments.nodes}")
    if arguments.quiet:
        flags.append("--quiet")
    for source in arguments.sources:
        image = local_images.choose(source, None, print_note)
        if isinstance(image, BuiltImage):
            with local_images.temporary_archive(image) as archive:
                code = sudo.run(["load", "image-archive", *flags, "--", str(archive)])
        else:
            code = sudo.run(["load", "docker-image", *flags, "--", source])
        if code != 0:
            return code
    return 0


def load_archives(arguments: Arguments) -> None:
    from pybernetes.operations.images.loading import load_image

    from .load import print_note, warn_of_image_store

    spec = _select_cluster(arguments)
    warn_of_image_store(spec)
    for source in arguments.sources:
        with open(source, "rb") as file, tempfile.NamedTemporaryFile() as copy:
            is_pipe = not Path(source).is_file()  # docker save | kind load ... /dev/stdin
            if is_pipe:
                shutil.copyfileobj(file, copy)
                copy.flush()
            path = copy.name if is_pipe else os.path.abspath(source)
            for name in load_image(spec, path, "", report=print_note):
                _log(arguments, f"Loaded {name}")


def export_logs(arguments: Arguments) -> None:
    spec = _select_cluster(arguments)
    temporary = Path(tempfile.gettempdir(), f"kind-logs-{secrets.token_hex(4)}")
    directory = Path(arguments.directory or temporary)
    _log(arguments, f'Exporting logs for cluster "{_cluster_name(arguments)}" to:')
    print(directory, flush=True)
    nodes = (spec.node_name(i) for i in spec.node_numbers)
    entries = ("services", "kind-version.txt", "status.txt", *nodes)
    with sudo.creating_for_user(*(directory / entry for entry in entries)):
        if not arguments.directory:
            directory.mkdir(mode=0o700)
        _write_logs(arguments, spec, directory)


def _write_logs(arguments: Arguments, spec: ClusterSpec, directory: Path) -> None:
    from pybernetes.operations.kind.pod_logs import export

    shutil.copytree(spec.logs, directory / "services", dirs_exist_ok=True)
    (directory / "kind-version.txt").write_text(version_line() + "\n")
    observed = status.observe(spec)
    status_text = status.format_status(status.with_faults(spec, observed)) if observed else "down"
    (directory / "status.txt").write_text(f"{status_text}\n")
    problems = export(spec, directory) if observed else ["the cluster is down"]
    for problem in problems:
        warn(arguments, f"pod logs are missing: {problem}")


def build_image(arguments: Arguments) -> None:
    from pybernetes.operations.kind import release

    try:
        minor = releases.minor_of(arguments.source)
    except ValueError as error:
        raise ClusterError(f"cannot build a node image: {error}") from error
    if release.minor_of(arguments.image) != minor:
        raise ClusterError(f"the tag of --image chooses the version: it must be {arguments.source}")
    warn(arguments, "nothing was built: `kind create cluster` reads only the image's tag")


def print_version(arguments: Arguments) -> None:
    print(kind_release.reported() if arguments.quiet else version_line())


def version_line() -> str:
    from pybernetes import __version__

    architecture = go_architecture(platform.machine())
    return f"kind v{kind_release.reported()} pybernetes-{__version__} linux/{architecture}"
