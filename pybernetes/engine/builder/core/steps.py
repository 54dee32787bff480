"""The instructions that change files, with their variables substituted. Pure."""

import csv
import posixpath
import re
import stat
from collections.abc import Callable, Mapping
from functools import reduce
from operator import or_
from typing import Final

from pybernetes.primitives.dataclass import dataclass

from ...core.references import DIGEST
from .dockerfile import SHELL_WORD, Instruction, exec_form
from .patterns import clean
from .words import expand

Expand = Callable[[str], str]
URL = ("http://", "https://")
GIT = re.compile(r"git@|git://|ssh://|https?://[^#]*\.git(?:[#?]|$)")
SCRIPTS = "/dev/pipes"
"""Where a RUN finds its here-document, if that starts with `#!`."""
MOUNT_OPTIONS: Final = {
    "bind": "from source target ro",
    "cache": "id sharing from source target ro mode uid gid",
    "secret": "id source env required target ro mode uid gid",
    "tmpfs": "size target",
}
ALIASES: Final = {
    **dict.fromkeys(("dst", "destination"), "target"),
    "src": "source",
    "readonly": "ro",
    "readwrite": "rw",
}
TRUE, FALSE = ("true", "t", "1"), ("false", "f", "0")
CLAUSE = re.compile(r"([ugoa]*)((?:[-+=](?:[ugo]|[rwxXst]*))+)")
WHO: Final = {"u": 0o4700, "g": 0o2070, "o": 0o1007, "a": 0o7777}
BITS: Final = {"r": 0o444, "w": 0o222, "x": 0o111, "s": 0o6000, "t": 0o1000}
ID_MAX = (1 << 31) - 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Copy:
    """COPY or ADD; without sources, the directory that WORKDIR creates."""

    destination: str
    """An absolute path, which ends with a slash if it must be a directory."""
    sources: tuple[str, ...] = ()
    urls: tuple[str, ...] = ()
    texts: tuple[tuple[str, str], ...] = ()
    """The names and contents of here-documents."""
    origin: str = ""
    """A stage or an image; empty for the context."""
    owner: str = ""
    mode: str = ""
    excludes: tuple[str, ...] = ()
    checksum: str = ""
    is_linked: bool = False
    keeps_parents: bool = False
    unpacks_sources: bool = False
    unpacks_urls: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Mount:
    """A --mount flag of RUN."""

    type: str
    target: str
    """Empty for a secret that is only a variable."""
    id: str
    origin: str
    source: str
    variable: str
    is_read_only: bool
    is_required: bool
    is_exclusive: bool
    mode: int
    uid: int
    gid: int
    size: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """RUN."""

    argv: tuple[str, ...]
    env: Mapping[str, str]
    user: str
    working_dir: str
    mounts: tuple[Mount, ...]
    script: str
    """The content of the program that the last argument names, if it is a here-document."""


def copy_of(instruction: Instruction, env: Mapping[str, str], working_dir: str) -> Copy:
    """Raises ValueError."""

    def value(word: str) -> str:
        return expand(word, env, instruction.escape)

    flag, heredocs = instruction.flag, {each.word: each for each in instruction.heredocs}
    words = SHELL_WORD.findall(instruction.rest) if heredocs else instruction.rest.split()
    *words, last = exec_form(instruction.rest) or words
    if not words or last in heredocs:
        raise ValueError(f"{instruction.name} needs a source and a destination")
    sources, destination = [value(each) for each in words if each not in heredocs], value(last)
    is_add, urls = instruction.name == "ADD", [each for each in sources if each.startswith(URL)]
    if urls and not is_add:
        raise ValueError("the source of COPY cannot be a URL; use ADD")
    if is_add and any(map(GIT.match, sources)):
        raise ValueError("ADD of a Git repository is not supported")
    if (checksum := value(flag("checksum"))) and not (len(urls) == len(words) == 1):
        raise ValueError("--checksum needs one source, which is a URL")
    if checksum and not DIGEST.fullmatch(checksum):
        raise ValueError("--checksum must be sha256: and 64 hexadecimal digits")
    if "$" in flag("from"):
        raise ValueError("--from has no variables; name the image in `FROM $IMAGE AS NAME`")
    if any("$" in each for each in instruction.flags.get("exclude", ())):
        raise ValueError("--exclude has no variables")
    changed_mode(0, mode := value(flag("chmod")))
    is_directory = destination.rpartition("/")[2] in ("", ".")
    return Copy(
        destination=clean(posixpath.join(working_dir, destination)) + "/" * is_directory or "/",
        sources=tuple(each for each in sources if each not in urls),
        urls=tuple(urls),
        texts=tuple(
            (x.name, x.text if {*x.word} & {*"'\""} else expand(x.text, env, quotes=False))
            for x in instruction.heredocs
        ),
        origin=flag("from"),
        owner=value(flag("chown")),
        mode=mode,
        excludes=tuple(instruction.flags.get("exclude", ())),
        checksum=checksum,
        is_linked=flag("link") == "true" and not mode,  # as in BuildKit
        keeps_parents=flag("parents") == "true",
        unpacks_sources=is_add and flag("unpack") != "false",
        unpacks_urls=flag("unpack") == "true",
    )


def changed_mode(mode: int, change: str) -> int:
    """Return the permissions of a file with this st_mode after chmod(1). Raises ValueError."""
    if re.fullmatch("0*[0-7]{1,4}", change):
        return int(change, 8)
    is_directory, mode = stat.S_ISDIR(mode), stat.S_IMODE(mode)
    for clause in change.split(",") if change else ():
        if not (match := CLAUSE.fullmatch(clause)):
            raise ValueError(f"--chmod={change} is neither an octal nor a symbolic mode")
        who = _union(WHO, match[1] or "a")
        for operator, letters in re.findall(r"([-+=])(\w*)", match[2]):
            copied = {name: (mode >> 3 * n & 7) * 0o111 for n, name in enumerate("ogu")}
            search = 0o111 if is_directory or mode & 0o111 else 0
            bits = who & _union({**BITS, **copied, "X": search}, letters)
            mode = {"+": mode | bits, "-": mode & ~bits, "=": mode & ~who | bits}[operator]
    return mode


def _union(bits: Mapping[str, int], letters: str) -> int:
    return reduce(or_, (bits[each] for each in letters), 0)


def command_of(instruction: Instruction) -> tuple[str, str]:
    """Return what RUN gives to the shell, and the script that this names, if any."""
    match instruction.heredocs:
        case [only] if only.word == instruction.rest:
            is_script = only.text.startswith("#!")
            return (f"{SCRIPTS}/script", only.text) if is_script else (only.text, "")
    return instruction.rest + "".join(f"\n{x.text}{x.name}" for x in instruction.heredocs), ""


def options_of(text: str) -> dict[str, str]:
    """Parse a list such as `type=cache,target=/x,ro`. A key without a value is `true`."""
    try:
        pairs = [each.partition("=") for each in next(csv.reader([text]), ())]
    except csv.Error as error:
        raise ValueError(f"invalid options: {error}") from error
    return {ALIASES.get(k.lower(), k.lower()): v if has else "true" for k, has, v in pairs}


def mount_of(text: str, value: Expand, working_dir: str) -> Mount:
    """Raises ValueError."""
    options = {key: value(each) for key, each in options_of(text).items()}
    if (kind := options.pop("type", "bind").lower()) not in MOUNT_OPTIONS:
        raise ValueError(f"--mount=type={kind} is not supported")
    if "rw" in options:
        options["ro"] = str(not _boolean(options.pop("rw")))
    if unknown := options.keys() - MOUNT_OPTIONS[kind].split():
        raise ValueError(f"--mount=type={kind} does not support {min(unknown)}")
    get, is_secret = options.get, kind == "secret"
    target, variable = get("target", ""), get("env", "")
    id = get("id") or (get("source") or posixpath.basename(target) if is_secret else clean(target))
    if is_secret and id and not (target or variable):
        target = f"/run/secrets/{posixpath.basename(id)}"
    if not (target or (id and is_secret)):
        raise ValueError(f"--mount=type={kind} needs {'an id' if is_secret else 'a target'}")
    if target and not (target := clean(posixpath.join(working_dir, target))):
        raise ValueError("the target of --mount cannot be /")
    if (sharing := get("sharing", "shared").lower()) not in ("shared", "private", "locked"):
        raise ValueError("sharing must be shared, private or locked")
    if not re.fullmatch("0*[0-7]{1,4}", mode := get("mode", "400" if is_secret else "755")):
        raise ValueError(f"mode={mode} is not an octal mode")
    if not (size := re.fullmatch(r"(?i)(\d+ ?[kmgt]?)i?b?|", get("size", ""))):
        raise ValueError(f"size={get('size')} is not a size, such as 64m")
    return Mount(
        type="bind" if get("from") else kind,  # such a cache starts anew with each step
        target=target,
        id=id,
        origin=get("from", ""),
        source=get("source", ""),
        variable=variable,
        is_read_only=is_secret or _boolean(get("ro", str(kind == "bind"))),
        is_required=_boolean(get("required", "false")),
        is_exclusive=sharing != "shared",
        mode=int(mode, 8),
        uid=parse_id(get("uid", "0")),
        gid=parse_id(get("gid", "0")),
        size=(size[1] or "").replace(" ", ""),
    )


def _boolean(text: str) -> bool:
    if text.lower() not in (*TRUE, *FALSE):
        raise ValueError(f"{text} is neither true nor false")
    return text.lower() in TRUE


def parse_id(text: str) -> int:
    """Parse a UID or a GID. Raises ValueError."""
    if not (text.isascii() and text.isdigit() and int(text) <= ID_MAX):
        raise ValueError(f"{text} is not an ID from 0 to {ID_MAX}")
    return int(text)
