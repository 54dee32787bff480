"""The command `pybernetes build`."""

import argparse
import os
import signal
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from types import FrameType
from typing import IO, TYPE_CHECKING

from pybernetes.cluster import data_dirs
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux.output_files import require_replaceable
from pybernetes.linux.presence import exists, is_dir, is_file

from . import docker_flags
from .arguments import Commands, data_dir, selected_or_none

if TYPE_CHECKING:
    from pybernetes.engine.builder.workspace import Request
    from pybernetes.operations.images.build import BuildJob

FILE_BYTES_MAX = 1 << 20
"""The size limit of a Dockerfile, a .dockerignore and a secret."""
DOCKERFILE_NAMES = ("Dockerfile", "dockerfile", "Containerfile")
QUIET_LINES_MAX = 1000
"""How much of its output a quiet build keeps, in case it fails."""


def add_command(commands: Commands) -> None:
    help = (
        "Build an image from a Dockerfile, and give it to the nodes. This needs no Docker. Without"
        " a cluster, the image is kept for a later `load`. Other flags of `docker build` are"
        " accepted if they cannot change the image."
    )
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
    add_list("--label", metavar="NAME[=VALUE]", help="a label for the image")
    help = "a secret for RUN --mount=type=secret: id=ID,src=FILE or id=ID,env=VARIABLE"
    add_list("--secret", metavar="OPTIONS", help=help)
    add_list("--platform", metavar="OS/ARCH", help="only this machine's platform is supported")
    add("--no-cache", action="store_true", help="take no step from the cache")
    add("--pull", action="store_true", help="ask the registry for every base image")
    help = "print only the image's ID, and the output of a failed build"
    add("-q", "--quiet", action="store_true", help=help)
    add("--iidfile", metavar="FILE", help="write the image's ID to a file")
    help = "write an archive for Docker or Podman instead; this needs no cluster"
    add("-o", "--output", metavar="FILE", help=help)
    docker_flags.add_flags(add)


def _build(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.images.build import build_for_cluster, build_for_user
    from pybernetes.operations.images.loading import pull_warnings

    spec = selected_or_none(arguments)
    archive = archive_path(arguments)
    if archive:
        build_into_archive(arguments, spec, archive)
    elif spec:
        run_build(arguments, lambda job: build_for_cluster(job, spec))
        if not docker_flags.is_quiet(arguments):
            for warning in pull_warnings(spec, _qualified_tags(arguments)):
                _print_to_stderr(warning)
    else:
        run_build(arguments, build_for_user)
        if not docker_flags.is_quiet(arguments):
            _print_to_stderr(
                "No cluster has it yet: use `pybernetes load` or `kind load docker-image`."
            )
    return 0


def build_into_archive(
    arguments: argparse.Namespace, spec: ClusterSpec | None, archive: Path
) -> None:
    """Run a build whose --output is `archive`. Raises ClusterError."""
    from pybernetes.operations.images.build import build_archive

    run_build(arguments, lambda job: build_archive(job, spec, archive), archive=archive)


def run_build(
    arguments: argparse.Namespace,
    build: Callable[["BuildJob"], str],
    *,
    archive: Path | None = None,
) -> None:
    """Call `build`, which returns the image's ID, and report the result. Raises ClusterError.

    `archive` is the file of --output. Without an archive, the image must have a --tag.
    """
    from pybernetes.engine.builder.core.errors import BuildError
    from pybernetes.engine.builder.platforms import check_target_platforms
    from pybernetes.operations.images.build import BuildJob

    started_s = time.monotonic()
    if sys.getfilesystemencoding() != "utf-8":  # names and commands would change their meaning
        raise ClusterError("a build needs a UTF-8 locale; set LC_ALL=C.UTF-8")
    names = _qualified_tags(arguments)
    if not (names or archive):
        raise ClusterError("name the image for your pods, as in `pybernetes build -t shop:dev .`")
    for platforms in arguments.platform:
        try:
            check_target_platforms(platforms)
        except ValueError as error:
            raise ClusterError(str(error)) from error
    context = data_dirs.expand(arguments.context)
    if not is_dir(context):
        raise ClusterError(f"the context {arguments.context} is not a directory")
    dockerfile_path = (
        data_dirs.expand(arguments.file) if arguments.file else _default_dockerfile(context)
    )
    id_file = _id_file(arguments)
    for warning in docker_flags.warnings(arguments):
        _print_to_stderr(warning)
    try:
        request = _read_request(arguments, context, dockerfile_path)
        signal.signal(signal.SIGTERM, _raise_interrupt)
        with _output_reporter(is_quiet=docker_flags.is_quiet(arguments)) as report:
            job = BuildJob(request=request, names=names, always_pull=arguments.pull, report=report)
            image_id = build(job)
    except BuildError as error:
        place = f"{dockerfile_path}:{error.line}" if error.line else dockerfile_path
        raise ClusterError(f"{place}: {error}") from error
    if id_file:
        id_file.write_text(image_id)
    if docker_flags.is_quiet(arguments):
        print(image_id)
    else:
        built = ", ".join(names) or archive
        print(f"Built {built} in {time.monotonic() - started_s:.1f} s")


def _default_dockerfile(context: Path) -> Path:
    """Return the first of the usual files that exists, or else the most usual one."""
    candidates = [context / name for name in DOCKERFILE_NAMES]
    return next(filter(Path.exists, candidates), candidates[0])


def _qualified_tags(arguments: argparse.Namespace) -> list[str]:
    """Return the fully qualified names of --tag. Raises ClusterError."""
    from pybernetes.engine.core import references

    names = []
    for tag in arguments.tag:
        with _errors_about(f"--tag {tag}"):
            name = references.parse(tag)
            if name.digest:
                raise ValueError("a name cannot have a digest")
            names.append(str(name))
    return names


@contextmanager
def _output_reporter(*, is_quiet: bool) -> Iterator[Callable[[str], None]]:
    """Yield a function that takes each line of output. A quiet build prints only on failure."""
    from pybernetes.engine.builder.core.errors import BuildError

    if not is_quiet:
        yield _print_to_stderr
        return
    lines: deque[str] = deque(maxlen=QUIET_LINES_MAX)
    try:
        yield lines.append
    except BuildError, ClusterError, OSError:
        for line in lines:
            _print_to_stderr(line)
        raise


def _read_request(arguments: argparse.Namespace, context: Path, dockerfile_path: Path) -> "Request":
    """Read the Dockerfile, the ignore rules and the secrets, and return the builder's input."""
    from pybernetes.engine.builder.core import dockerfile
    from pybernetes.engine.builder.core.patterns import IgnoreRules
    from pybernetes.engine.builder.workspace import Request

    candidates = (Path(f"{dockerfile_path}.dockerignore"), context / ".dockerignore")
    ignore_file = next(filter(os.path.exists, candidates), None)
    with _errors_about(str(ignore_file)):
        lines = dockerfile.decode_lines(_read_small_file(ignore_file)) if ignore_file else []
        ignored = IgnoreRules(line for line in lines if not line.startswith("#"))
    source = Path("/dev/stdin") if arguments.file == "-" else dockerfile_path
    return Request(
        dockerfile=dockerfile.parse(_read_small_file(source)),
        context=context,
        ignored=ignored,
        hidden=(data_dirs.home(), data_dir(arguments)),  # never a part of the build context
        target=arguments.target,
        build_args=dict(_parse_build_args(arguments.build_arg)),
        labels=dict(_parse_labels(arguments.label)),
        secrets=dict(_read_secrets(arguments.secret)),
        uses_cache=not arguments.no_cache,
    )


def _parse_build_args(texts: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield the name and value of each --build-arg. A bare name takes the environment's value."""
    for text in texts:
        name, has_value, value = text.partition("=")
        if has_value:
            yield name, value
        elif name in os.environ:
            yield name, os.environ[name]


def _parse_labels(texts: Sequence[str]) -> Iterator[tuple[str, str]]:
    for text in texts:
        name, _, value = text.partition("=")
        if not name:
            raise ClusterError(f"--label: expected NAME=VALUE, not {text!r}")
        yield name, value


def _read_secrets(texts: Sequence[str]) -> Iterator[tuple[str, bytes]]:
    """Yield the ID and content of each --secret. Raises ClusterError."""
    from pybernetes.engine.builder.core.mounts import parse_options

    for text in texts:
        with _errors_about("--secret"):
            options = parse_options(text)
        id = options.pop("id", "")
        kind = options.pop("type", "")
        source = options.pop("source", "")  # `parse_options` renames `src` to this
        variable = options.pop("env", "")
        has_unknown_option = bool(options) or kind not in ("", "env", "file")
        if has_unknown_option or not id or (source and variable):
            raise ClusterError("--secret: expected id=ID,src=FILE or id=ID,env=VARIABLE")
        # A bare `id=X` means the environment variable X if that is set, and otherwise the file X.
        id_names_variable = not kind and not source and id in os.environ
        if kind == "env" or id_names_variable:
            variable = variable or source or id
        if variable and variable not in os.environ:
            raise ClusterError(f"--secret id={id}: the variable {variable} is not set")
        if variable:
            yield id, os.environb[variable.encode()]
        else:
            yield id, _read_small_file(data_dirs.expand(source or id))


def archive_path(arguments: argparse.Namespace) -> Path | None:
    """Return the file of --output, if any. Raises ClusterError.

    The flag's value is a path, or has Docker's form `type=docker,dest=FILE`.
    """
    from pybernetes.engine.builder.core.mounts import parse_options

    text = arguments.output
    if text in (None, "type=docker"):  # without `dest`, this means Docker's --load: no archive
        return None
    if arguments.load:
        raise ClusterError("--load cannot be combined with --output; load the archive afterwards")
    with _errors_about("--output"):
        options = parse_options(text) if text.startswith(("type=", "dest=")) else {"dest": text}
    destination = options.pop("dest", "")
    kind = options.pop("type", "docker")
    if options or destination in ("", "-") or kind not in ("docker", "oci"):
        raise ClusterError("--output: expected FILE or type=docker,dest=FILE")
    path = _writable_file("--output", destination)
    require_replaceable(path, "an image archive", _is_image_archive)
    return path


def _is_image_archive(file: IO[bytes]) -> bool:
    """Return whether a file has the format of `docker save`, as ours does, or the OCI layout."""
    import tarfile

    with suppress(tarfile.TarError, KeyError), tarfile.open(fileobj=file, mode="r:") as tar:
        if "oci-layout" in tar.getnames():
            return True
        manifest = tar.extractfile("manifest.json")  # a saved cluster has one too
        return manifest is not None and b'"Layers"' in manifest.read(FILE_BYTES_MAX)
    return False


def _id_file(arguments: argparse.Namespace) -> Path | None:
    """Return the file of --iidfile, if any. Raises ClusterError and OSError."""
    if not arguments.iidfile:
        return None
    path = _writable_file("--iidfile", arguments.iidfile)
    prefix = b"sha256:"
    require_replaceable(path, "an image's ID", lambda file: file.read(len(prefix)) == prefix)
    return path


def _writable_file(flag: str, text: str) -> Path:
    path = data_dirs.resolve(text)
    if text.endswith("/") or (exists(path) and not is_file(path)):
        raise ClusterError(f"{flag}: {text} is not a regular file")
    if not os.access(path.parent, os.W_OK):
        raise ClusterError(f"{flag}: {path.parent} is not a writable directory")
    return path


def _read_small_file(path: Path) -> bytes:
    with path.open("rb") as file:
        data = file.read(FILE_BYTES_MAX + 1)
    if len(data) > FILE_BYTES_MAX:
        raise ClusterError(f"{path} is larger than {FILE_BYTES_MAX >> 20} MiB")
    return data


@contextmanager
def _errors_about(subject: str) -> Iterator[None]:
    """Convert a ValueError to a ClusterError that starts with `subject`, such as a flag."""
    try:
        yield
    except ValueError as error:
        raise ClusterError(f"{subject}: {error}") from error


def _raise_interrupt(_number: int, frame: FrameType | None) -> None:
    """Handle SIGTERM like Ctrl-C, so that the build cleans up, even if SIGINT is ignored."""
    handler = signal.getsignal(signal.SIGINT)
    if not callable(handler):
        handler = signal.default_int_handler
    handler(signal.SIGINT, frame)


def _print_to_stderr(line: str) -> None:
    print(line, file=sys.stderr, flush=True)
