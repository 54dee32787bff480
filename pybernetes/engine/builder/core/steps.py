"""Parses the Dockerfile instructions that change files into *steps*. Does no I/O.

A step has its variables substituted.

The `repr` of a step is part of its build cache key. A new field thus enters the key automatically,
but renaming a class or a field invalidates the cached steps.
"""

import posixpath
import re
from collections.abc import Iterator, Mapping

from pybernetes.primitives.dataclass import dataclass

from ...core.references import DIGEST
from .image_config import command_argv, shell_argv
from .instructions import SHELL_WORD, Heredoc, Instruction, parse_exec_form
from .mounts import RunMount, parse_mount, parse_options
from .patterns import clean_path
from .permissions import check_chmod
from .settings import Settings
from .words import expand

URL_SCHEMES = ("http://", "https://")
GIT_URL = re.compile(r"git@|git://|ssh://|https?://[^#]*\.git(?:[#?]|$)")
SCRIPT_PATH = "/dev/pipes/script"
"""Where a RUN finds its here-document, if that starts with `#!`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Copy:
    """A COPY or ADD. WORKDIR is also a `Copy`, without sources: it only creates the directory."""

    destination: str
    """An absolute path, which ends with a slash if it must be a directory."""
    sources: tuple[str, ...] = ()
    """The paths or patterns to copy from the build context, or from `origin`."""
    urls: tuple[str, ...] = ()
    texts: tuple[tuple[str, str], ...] = ()
    """The name and the content of each here-document."""
    origin: str = ""
    """The stage or image of --from; empty for the context."""
    owner: str = ""
    """The value of --chown; for WORKDIR, that of USER."""
    mode: str = ""
    """The value of --chmod."""
    excludes: tuple[str, ...] = ()
    checksum: str = ""
    is_linked: bool = False
    """Whether the step ignores the files of the layers below it (--link)."""
    keeps_parents: bool = False
    """Whether the sources keep their parent directories at the destination (--parents)."""
    unpacks_sources: bool = False
    """Whether local archives are extracted, as ADD does by default."""
    unpacks_urls: bool = False
    """Whether downloaded archives are extracted (--unpack)."""

    @property
    def is_workdir(self) -> bool:
        return not (self.sources or self.urls or self.texts)

    @property
    def origins(self) -> list[str]:
        """The other stages and images whose files the step reads."""
        return [self.origin] if self.origin else []


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """A RUN instruction: the command, and the container in which it runs."""

    argv: tuple[str, ...]
    env: Mapping[str, str]
    user: str
    working_dir: str
    mounts: tuple[RunMount, ...]
    script: str
    """The content of SCRIPT_PATH; empty if the command is not such a script."""

    @property
    def origins(self) -> list[str]:
        """The other stages and images whose files the step reads."""
        return [mount.origin for mount in self.mounts if mount.origin]

    def mounts_of_type(self, mount_type: str) -> list[RunMount]:
        return [mount for mount in self.mounts if mount.type == mount_type]


Step = Copy | Run


def parse_step(instruction: Instruction, settings: Settings) -> Step | None:
    """Return an instruction's step, or None if it changes no files. Raises ValueError.

    `settings` already includes the instruction's own effect, such as WORKDIR's new directory.
    """
    match instruction.name:
        case "ADD" | "COPY":
            return _parse_copy(instruction, settings)
        case "WORKDIR":
            return Copy(destination=f"{clean_path(settings.working_dir)}/", owner=settings.user)
        case "RUN":
            return _parse_run(instruction, settings)
    return None


def _parse_copy(instruction: Instruction, settings: Settings) -> Copy:
    env = settings.env
    is_add = instruction.name == "ADD"
    openers = {heredoc.opener for heredoc in instruction.heredocs}
    *source_words, destination_word = _split_copy_arguments(instruction)
    if not source_words or destination_word in openers:
        raise ValueError(f"{instruction.name} needs a source and a destination")
    sources = [instruction.expand(word, env) for word in source_words if word not in openers]
    destination = instruction.expand(destination_word, env)

    urls = [source for source in sources if source.startswith(URL_SCHEMES)]
    if urls and not is_add:
        raise ValueError("the source of COPY cannot be a URL; use ADD")
    if is_add and any(GIT_URL.match(source) for source in sources):
        raise ValueError("ADD of a Git repository is not supported")

    checksum = instruction.expand(instruction.flag("checksum"), env)
    if checksum and (len(source_words) != 1 or not urls):
        raise ValueError("--checksum needs one source, which is a URL")
    if checksum and not DIGEST.fullmatch(checksum):
        raise ValueError("--checksum must be sha256: and 64 hexadecimal digits")

    origin = instruction.flag("from")
    if "$" in origin:
        raise ValueError("--from has no variables; name the image in `FROM $IMAGE AS NAME`")
    excludes = instruction.flags.get("exclude", [])
    if any("$" in pattern for pattern in excludes):
        raise ValueError("--exclude has no variables")
    chmod = instruction.expand(instruction.flag("chmod"), env)
    check_chmod(chmod)

    heredoc_files = [
        (heredoc.name, _file_content(heredoc, env)) for heredoc in instruction.heredocs
    ]
    return Copy(
        destination=_absolute_destination(destination, settings.working_dir),
        sources=tuple(source for source in sources if source not in urls),
        urls=tuple(urls),
        texts=tuple(heredoc_files),
        origin=origin,
        owner=instruction.expand(instruction.flag("chown"), env),
        mode=chmod,
        excludes=tuple(excludes),
        checksum=checksum,
        # As in BuildKit, --chmod turns off --link.
        is_linked=instruction.flag("link") == "true" and not chmod,
        keeps_parents=instruction.flag("parents") == "true",
        unpacks_sources=is_add and instruction.flag("unpack") != "false",
        unpacks_urls=instruction.flag("unpack") == "true",
    )


def _split_copy_arguments(instruction: Instruction) -> list[str]:
    if instruction.heredocs:
        return SHELL_WORD.findall(instruction.arguments)
    return parse_exec_form(instruction.arguments) or instruction.arguments.split()


def _absolute_destination(destination: str, working_dir: str) -> str:
    path = clean_path(posixpath.join(working_dir, destination))  # "" for the root
    must_be_directory = not path or posixpath.basename(destination) in ("", ".")
    return f"{path}/" if must_be_directory else path


def _file_content(heredoc: Heredoc, env: Mapping[str, str]) -> str:
    if heredoc.is_literal:
        return heredoc.text
    return expand(heredoc.text, env, keeps_quotes=True)


def _parse_run(instruction: Instruction, settings: Settings) -> Run:
    script = ""
    match instruction.heredocs:
        case []:
            argv = command_argv(settings.config, instruction.arguments)
        case [heredoc] if heredoc.opener == instruction.arguments:  # `RUN <<EOF`
            if heredoc.text.startswith("#!"):
                script = heredoc.text
                argv = shell_argv(settings.config, SCRIPT_PATH)
            else:
                argv = shell_argv(settings.config, heredoc.text)
        case _:  # `RUN cat <<EOF`: the shell reads the here-documents
            argv = shell_argv(settings.config, instruction.arguments_with_heredocs())
    if not argv:
        raise ValueError("RUN needs a command")
    return Run(
        argv=tuple(argv),
        env=settings.env,
        user=settings.user,
        working_dir=clean_path(settings.working_dir) or "/",
        mounts=tuple(_parse_mounts(instruction, settings)),
        script=script,
    )


def _parse_mounts(instruction: Instruction, settings: Settings) -> Iterator[RunMount]:
    for text in instruction.flags.get("mount", []):
        options = {
            key: instruction.expand(value, settings.env)
            for key, value in parse_options(text).items()
        }
        yield parse_mount(options, settings.working_dir)
