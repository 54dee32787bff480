"""The command `pybernetes build`."""

import argparse
import os
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING

from pybernetes.cluster import data_dirs
from pybernetes.cluster.spec import ClusterError, ClusterSpec

from .arguments import Commands, data_dir, existing

if TYPE_CHECKING:
    from pybernetes.engine.builder.workspace import Request

FILE_BYTES_MAX = 1 << 20
"""The limit of a Dockerfile, a .dockerignore and a secret."""
NAMES = ("Dockerfile", "dockerfile", "Containerfile")


def add_command(commands: Commands) -> None:
    help = "Build an image from a Dockerfile, and give it to the nodes. This needs no Docker."
    parser = commands.add_for_cluster("build", _build, help)
    parser.examples = ("pybernetes build -t shop:dev .", "pybernetes build --output shop.tar .")
    add = parser.add_argument
    add("context", metavar="DIR", help="the directory that COPY and ADD read")

    def add_list(*flags: str, metavar: str, help: str) -> None:
        add(*flags, action="append", default=[], metavar=metavar, help=f"{help}; may be repeated")

    add_list("-t", "--tag", metavar="NAME", help="name for the image")
    add("-f", "--file", default="", help="the Dockerfile, or - for stdin (default DIR/Dockerfile)")
    add("--target", default="", metavar="STAGE", help="the stage to build (default the last)")
    help = "the value of an ARG, by default that of the environment variable"
    add_list("--build-arg", metavar="NAME[=VALUE]", help=help)
    help = "a secret for RUN --mount=type=secret: id=ID,src=FILE or id=ID,env=VARIABLE"
    add_list("--secret", metavar="OPTIONS", help=help)
    add("--no-cache", action="store_true", help="take no step from the cache")
    add("--pull", action="store_true", help="ask the registry for every base image")
    help = "write an archive for Docker or Podman instead; this needs no cluster"
    add("-o", "--output", metavar="FILE", help=help)


def _build(arguments: argparse.Namespace) -> int:
    if arguments.output is None:
        build_image(arguments, existing(arguments), None)
        return 0
    is_selected = arguments.name or arguments.data_dir or data_dirs.exists(data_dir(arguments))
    build_image(
        arguments, existing(arguments) if is_selected else None, output_of(arguments.output)
    )
    return 0


def build_image(arguments: argparse.Namespace, spec: ClusterSpec | None, to: Path | None) -> None:
    """Build for a cluster, or into the archive `to`. Raises ClusterError."""
    from pybernetes.engine.builder.core.errors import BuildError
    from pybernetes.engine.core.references import parse
    from pybernetes.operations.build import build_archive, build_for_cluster

    started_s, names = time.monotonic(), []
    if sys.getfilesystemencoding() != "utf-8":  # names and commands would change their meaning
        raise ClusterError("a build needs a UTF-8 locale; set LC_ALL=C.UTF-8")
    for tag in arguments.tag:
        with _explained(f"--tag {tag}"):
            if (name := parse(tag)).digest:
                raise ValueError("a name cannot have a digest")
            names.append(str(name))
    if not (names or arguments.output):
        raise ClusterError("name the image for your pods, as in `pybernetes build -t shop:dev .`")
    if not (context := data_dirs.expand(arguments.context)).is_dir():
        raise ClusterError(f"the context {arguments.context} is not a directory")
    found = (context / each for each in NAMES if (context / each).exists())
    file = data_dirs.expand(arguments.file) if arguments.file else next(found, context / NAMES[0])
    try:
        request = _request(arguments, context, file)
        signal.signal(signal.SIGTERM, _interrupt)
        if to is not None:
            build_archive(request, names, spec, to, _report, always_pull=arguments.pull)
        elif spec is not None:
            build_for_cluster(request, names, spec, _report, always_pull=arguments.pull)
    except BuildError as error:
        raise ClusterError(f"{file}{f':{error.line}' if error.line else ''}: {error}") from error
    print(f"Built {', '.join(names) or to} in {time.monotonic() - started_s:.1f} s")


def _request(arguments: argparse.Namespace, context: Path, file: Path) -> "Request":
    from pybernetes.engine.builder.core.dockerfile import decode_lines, parse
    from pybernetes.engine.builder.core.patterns import IgnoreRules
    from pybernetes.engine.builder.workspace import Request

    candidates = (Path(f"{file}.dockerignore"), context / ".dockerignore")
    ignore_file = next(filter(os.path.exists, candidates), None)
    with _explained(str(ignore_file)):
        lines = decode_lines(_read(ignore_file)) if ignore_file else []
        ignored = IgnoreRules(each for each in lines if not each.startswith("#"))
    given = (each.partition("=") for each in arguments.build_arg)
    return Request(
        dockerfile=parse(_read(Path("/dev/stdin") if arguments.file == "-" else file)),
        context=context,
        ignored=ignored,
        hidden=(data_dirs.home(), data_dir(arguments)),
        target=arguments.target,
        build_args={
            k: v if has else os.environ[k] for k, has, v in given if has or k in os.environ
        },
        secrets=dict(_secrets(arguments.secret)),
        uses_cache=not arguments.no_cache,
    )


def _secrets(texts: Sequence[str]) -> Iterator[tuple[str, bytes]]:
    from pybernetes.engine.builder.core.mounts import parse_options

    for text in texts:
        with _explained("--secret"):
            options = parse_options(text)
        id, kind = options.pop("id", ""), options.pop("type", "")
        source, variable = options.pop("source", ""), options.pop("env", "")
        if options or not id or kind not in ("", "env", "file") or (source and variable):
            raise ClusterError("--secret: expected id=ID,src=FILE or id=ID,env=VARIABLE")
        if kind == "env" or not (kind or source or id not in os.environ):
            variable = variable or source or id
        if variable and variable not in os.environ:
            raise ClusterError(f"--secret id={id}: the variable {variable} is not set")
        yield (
            id,
            os.environb[variable.encode()] if variable else _read(data_dirs.expand(source or id)),
        )


def output_of(text: str) -> Path:
    """Parse --output, which may also have Docker's form. Raises ClusterError."""
    from pybernetes.engine.builder.core.mounts import parse_options

    with _explained("--output"):
        options = parse_options(text) if text.startswith(("type=", "dest=")) else {"dest": text}
    text, kind = options.pop("dest", ""), options.pop("type", "docker")
    if options or text in ("", "-") or kind not in ("docker", "oci"):
        raise ClusterError("--output: expected FILE or type=docker,dest=FILE")
    path = data_dirs.resolve(text)
    if text.endswith("/") or (path.exists() and not path.is_file()):
        raise ClusterError(f"--output: {text} is not a regular file")
    if not os.access(path.parent, os.W_OK):
        raise ClusterError(f"--output: {path.parent} is not a writable directory")
    return path


def _read(path: Path) -> bytes:
    with path.open("rb") as file:
        if len(data := file.read(FILE_BYTES_MAX + 1)) > FILE_BYTES_MAX:
            raise ClusterError(f"{path} is larger than {FILE_BYTES_MAX >> 20} MiB")
    return data


@contextmanager
def _explained(subject: str) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise ClusterError(f"{subject}: {error}") from error


def _interrupt(_number: int, frame: FrameType | None) -> None:
    """Clean up as after Ctrl-C, even where that is ignored."""
    handler = signal.getsignal(signal.SIGINT)
    (handler if callable(handler) else signal.default_int_handler)(signal.SIGINT, frame)


def _report(line: str) -> None:
    print(line, file=sys.stderr, flush=True)
