"""Runs each command of `pybernetes` for a cluster in Docker, or refuses it.

`main` sends the commands for such a cluster here. Most are run again inside the container, with
files copied in or out.
"""

import argparse
import json
import os
import shutil
import signal
import tarfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO

from pybernetes.cluster import data_dirs, hints, platforms, run_dir
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterError, load
from pybernetes.linux import IS_LINUX
from pybernetes.operations.backup import locations
from pybernetes.operations.backup.destinations import Directory
from pybernetes.operations.in_docker import engine, image, ports
from pybernetes.operations.in_docker.container import HOST_FILES, Container, Failed, name_of
from pybernetes.operations.in_docker.container import of as container_of
from pybernetes.operations.stop.purge import purge

from . import backup, build, docker_flags, images, in_docker_up, logs
from .arguments import (
    data_dir,
    existing_cluster,
    has_selection,
    selected_or_none,
    without_selection,
)
from .load import print_note

HOST_COMMANDS = ("env", "kubeconfig", "console")
"""Commands that need only the host's copies of the cluster's files, and the forwarded ports."""
NO_FORWARDER_MESSAGE = "The cluster's ports are not forwarded to this machine; run `pybernetes up`."


def run(argv: Sequence[str], arguments: argparse.Namespace) -> int:
    """Run the command that was parsed from `argv`; return its exit code. Raises ClusterError."""
    command_name = argv[0]
    directory = data_dir(arguments)
    if not data_dirs.is_in_docker(directory) and load(directory) is not None:
        raise ClusterError(
            f"--in-docker: the cluster in {directory} does not run in Docker; create another with"
            " --name, or delete this one with `pybernetes down --purge`"
        )
    if command_name == "env" and arguments.store:
        raise ClusterError("--store is not supported for a cluster in Docker")
    uses_own_kubeconfig = command_name == "why" and (
        arguments.kubeconfig is not None or arguments.context
    )
    container = container_of(directory)
    try:
        if command_name in HOST_COMMANDS or uses_own_kubeconfig:
            return int(arguments.command(arguments))  # the command's ordinary implementation
        if command_name == "up":
            in_docker_up.up(container, arguments)
            return 0
        if command_name == "restore":
            in_docker_up.restore(container, arguments)
            return 0
        if command_name not in HANDLERS:
            raise ClusterError(f"`{command_name}` is not supported for a cluster in Docker")
        engine.require()
        inner_argv = without_selection(argv)
        return HANDLERS[command_name](container, arguments, inner_argv) or 0
    except Failed as failure:  # a command in the container failed, and has printed why
        return failure.code


def _run_in_container(container: Container, _: argparse.Namespace, inner_argv: list[str]) -> None:
    """Run a command in the container. A stopped container is started just for this command."""
    with container.started():
        container.run(inner_argv)


def _run_while_up(container: Container, _: argparse.Namespace, inner_argv: list[str]) -> None:
    """Run a command that needs a running cluster."""
    if not container.is_running():
        raise ClusterError("this cluster is down; start it with `pybernetes up`")
    container.run(inner_argv)


def _doctor(container: Container, arguments: argparse.Namespace, inner_argv: list[str]) -> int:
    if not container.is_running():  # check only the host, as if it had no cluster
        from pybernetes.operations.doctor import report

        return report.run(None, arguments.outside, as_json=arguments.json)
    container.run(inner_argv)
    if not run_dir.supervisor_pid(container.directory / "run"):  # the forwarder holds this lock
        raise ClusterError(NO_FORWARDER_MESSAGE)
    return 0


def _status(container: Container, arguments: argparse.Namespace, inner_argv: list[str]) -> int:
    """Print the cluster's own status, and add the container's name and its forwarded ports."""
    if not container.is_running():
        print("The cluster is down.")
        return 1
    output = ""
    code = 0
    try:
        for line in container.lines(inner_argv):
            output += line
    except Failed as failure:
        code = failure.code
    is_forwarding = run_dir.supervisor_pid(container.directory / "run") is not None
    moved_ports = ports.moved(container.directory) if is_forwarding else {}
    if arguments.json and output.startswith("{"):
        docker_status = {
            "container": container.name,
            "forwarding": is_forwarding,
            "moved_ports": moved_ports,
        }
        print(json.dumps({**json.loads(output), "docker": docker_status}))
    else:
        print(f"{output}Container:    {container.name}")
        for port, substitute in moved_ports.items():
            print(f"Port {port} is not available on this machine; use {LOOPBACK}:{substitute}.")
        if not is_forwarding:
            print(hints.for_cluster(NO_FORWARDER_MESSAGE, container.directory))
    if code:
        return code
    return 0 if is_forwarding else 1


def _logs(container: Container, arguments: argparse.Namespace, inner_argv: list[str]) -> int:
    if arguments.follow and container.is_running():
        with container.attach(inner_argv) as process:
            while process.poll() is None:
                logs.pause()
        # Following never ends by itself, so either the container stopped or the command failed.
        has_container_stopped = process.returncode == 128 + signal.SIGKILL
        if not has_container_stopped:
            return 1
    else:
        container.save_logs()
        logs.show(container.directory / "logs", arguments.service, arguments.tail, follow=False)
    if arguments.follow:
        raise ClusterError("--follow: the container has stopped; start it with `pybernetes up`")
    return 0


def _down(container: Container, arguments: argparse.Namespace, _: list[str]) -> None:
    directory = container.directory
    if arguments.purge:
        if container.inspect() is not None:
            engine.docker("container", "rm", "--force", container.name)
        engine.docker("volume", "rm", "--force", container.name)
        image.remove_unused(image.all_images())
        in_docker_up.stop_forwarder(directory)
        purge(directory)
        print("The cluster is down.")
        return
    if container.is_running():
        try:
            list(container.lines(["down"]))  # run it to its end, and discard the output
        finally:
            container.stop()
        container.save_logs()
    in_docker_up.stop_forwarder(directory)
    print(f"The cluster is down. Its data is in the Docker volume {container.name}.")


def _build(container: Container, arguments: argparse.Namespace, _: list[str]) -> int:
    """Build on the host, which has the build context, and load the image into the container."""
    platforms.require_linux("`pybernetes build`")
    if output_file := build.archive_path(arguments):
        build.build_into_archive(arguments, selected_or_none(arguments), output_file)
        return 0
    from pybernetes.operations.images.build import build_archive_for_load, temporary_build_directory

    spec = existing_cluster(arguments)
    with temporary_build_directory() as directory:
        archive = directory / "image.tar"
        build.run_build(arguments, lambda job: build_archive_for_load(job, spec, archive))
        with container.started(), _copy_into_container(container, str(archive)) as copy:
            output = "".join(container.lines(["load", copy]))
    if not docker_flags.is_quiet(arguments):
        print(output, end="")
    return 0


def _images(container: Container, arguments: argparse.Namespace, inner_argv: list[str]) -> None:
    _run_in_container(container, arguments, inner_argv)
    if not IS_LINUX:
        return
    # The host has the build cache and the user's own images.
    from pybernetes.operations.images.stored_images import open_stores, prune_images

    if arguments.subcommand == "prune":
        images.prune_user_images(arguments)
        print(f"Freed {prune_images(None, with_names=False) / 1e6:.1f} MB on the host")
    elif arguments.subcommand == "list" and not has_selection(arguments):
        store = open_stores(None, with_user=True).user
        if store:
            images.print_user_images(store, with_header=False)


def _load(container: Container, arguments: argparse.Namespace, _: list[str]) -> None:
    with container.started():
        for source in arguments.sources:
            with _copy_into_container(container, source) as copy:
                container.run(["load", f"--as={arguments.tag}", copy])


@contextmanager
def _copy_into_container(container: Container, source: str) -> Iterator[str]:
    """Copy an archive or an image of the host into the container; yield its path there."""
    path = data_dirs.resolve(source)
    with path.open("rb") if path.is_file() else TemporaryFile() as archive:
        if not path.is_file():
            _write_archive(source, archive)
        archive.seek(0)
        # The copy of /a/b is HOST_FILES/a/b. `write` adds that prefix itself.
        with container.temporary(HOST_FILES + str(path)) as copy:
            container.write(str(path), archive)
            yield copy


def _write_archive(source: str, archive: IO[bytes]) -> None:
    """Write an image archive to a file. Raises ClusterError.

    `source` names an image that Pybernetes has on the host, a directory that contains an image, or
    an image in Docker.
    """
    path = data_dirs.resolve(source)
    if IS_LINUX:  # `pybernetes build` works only on Linux, so other hosts have no such images
        from pybernetes.operations.images import local_images

        is_archive = local_images.is_archive(path)
        if not is_archive and (local_image := local_images.choose(source, None, print_note)):
            with local_images.temporary_archive(local_image) as saved, saved.open("rb") as file:
                shutil.copyfileobj(file, archive)
            return
    if path.is_dir():
        with tarfile.open(fileobj=archive, mode="w") as tar:
            tar.add(path, ".")
    elif engine.has("image", source):
        engine.docker("image", "save", "--", source, stdout=archive)
    else:
        raise ClusterError(f"{source} is neither a file nor an image of Docker")


def _backup(container: Container, arguments: argparse.Namespace, _: list[str]) -> None:
    from pybernetes.operations.backup import ownership
    from pybernetes.operations.backup.archive import HEAD_BYTES

    spec = replace(existing_cluster(arguments), name=name_of(container.directory))
    location, name = backup.archive_location(spec, arguments.destination or os.curdir)
    if location.startswith(locations.S3):
        raise ClusterError("a cluster in Docker cannot write to S3; name a directory")
    target = Directory(Path(location))
    with (
        container.started(),
        container.temporary(HOST_FILES + str(Path(location, name))) as archive,
        target.create(name) as file,
    ):
        output = "".join(container.lines(["backup", archive]))
        engine.docker("exec", container.name, "cat", archive, stdout=file)
        # Only the container knows the cluster's keys, so the new archive has to tell them.
        file.seek(0)
        origin = ownership.parse_origin(file.read(HEAD_BYTES), target.url(name))
        ownership.require_replaceable(target, name, origin)
    print(output, end="")


HANDLERS: dict[str, Callable[[Container, argparse.Namespace, list[str]], int | None]] = {
    "why": _run_in_container,
    "rotate": _run_in_container,
    "node": _run_while_up,
    "images": _images,
    "doctor": _doctor,
    "status": _status,
    "logs": _logs,
    "down": _down,
    "build": _build,
    "load": _load,
    "backup": _backup,
}
"""The handler of each command. It may return an exit code."""
