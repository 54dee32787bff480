"""Parses the --mount flag of RUN. Pure.

Source: Dockerfile reference, "RUN --mount".
"""

import csv
import posixpath
import re
from collections.abc import Mapping
from dataclasses import asdict
from typing import Final

from pybernetes.primitives.dataclass import dataclass

from .patterns import clean_path
from .permissions import OCTAL_MODE, parse_id

OPTIONS_BY_TYPE: Final = {
    "bind": {"from", "source", "target", "ro"},
    "cache": {"id", "sharing", "from", "source", "target", "ro", "mode", "uid", "gid"},
    "secret": {"id", "source", "env", "required", "target", "ro", "mode", "uid", "gid"},
    "tmpfs": {"size", "target"},
}
OPTION_ALIASES: Final = {
    "dst": "target",
    "destination": "target",
    "src": "source",
    "readonly": "ro",
    "readwrite": "rw",
}
SIZE = re.compile(r"(?i)(?P<number>\d+) ?(?P<unit>[kmgt]?)i?b?")
SECRETS_DIRECTORY = "/run/secrets"
SECRET_MODE = "400"
CACHE_MODE = "755"


@dataclass(frozen=True, slots=True, kw_only=True)
class RunMount:
    """A --mount flag of RUN."""

    type: str
    """`bind`, `cache`, `secret` or `tmpfs`."""
    target: str
    """An absolute path; empty for a secret that is only a variable."""
    id: str
    """The name of the cache or of the secret."""
    origin: str
    """The option `from`: the stage or image to mount. Empty means the build context."""
    source: str
    """The path in the origin."""
    variable: str
    """The environment variable that gets the secret, if any."""
    is_read_only: bool
    is_required: bool
    """Whether the step fails without the secret."""
    is_exclusive: bool
    """Whether other builds must wait for the cache."""
    mode: int
    uid: int
    gid: int
    size: str
    """The limit of a tmpfs, as mount(8) takes it; empty for the default."""

    def __repr__(self) -> str:
        """Return the text that stands for this mount in the keys of stored build caches."""
        values = ", ".join(f"{name}={value!r}" for name, value in asdict(self).items())
        return f"Mount({values})"


def parse_options(text: str) -> dict[str, str]:
    """Parse a list such as `type=cache,target=/x,ro`. Raises ValueError."""
    try:
        items = next(csv.reader([text]), [])
    except csv.Error as error:
        raise ValueError(f"invalid options: {error}") from error
    options = {}
    for item in items:
        key, has_value, value = item.partition("=")
        key = OPTION_ALIASES.get(key.lower(), key.lower())
        options[key] = value if has_value else "true"
    return options


def parse_mount(options: Mapping[str, str], working_dir: str) -> RunMount:
    """Build a mount from the result of `parse_options`. Raises ValueError.

    The caller has already substituted the variables in the values.
    """
    options = dict(options)
    mount_type = options.pop("type", "bind").lower()
    if mount_type not in OPTIONS_BY_TYPE:
        raise ValueError(f"--mount=type={mount_type} is not supported")
    if "rw" in options:
        is_writable = _parse_boolean(options.pop("rw"))
        options["ro"] = "false" if is_writable else "true"
    if unknown := options.keys() - OPTIONS_BY_TYPE[mount_type]:
        raise ValueError(f"--mount=type={mount_type} does not support {min(unknown)}")
    mount_id = options.get("id") or _default_id(mount_type, options)
    target = options.get("target") or _default_target(mount_type, mount_id, options)
    default_mode = SECRET_MODE if mount_type == "secret" else CACHE_MODE
    origin = options.get("from", "")
    return RunMount(
        # Unlike in Docker, a cache with `from` becomes a writable bind mount, whose changes do not
        # outlast the step.
        type="bind" if origin else mount_type,
        target=_absolute_target(target, working_dir),
        id=mount_id,
        origin=origin,
        source=options.get("source", ""),
        variable=options.get("env", ""),
        is_exclusive=_is_exclusive(options.get("sharing", "shared")),
        mode=_parse_mode(options.get("mode", default_mode)),
        size=_parse_size(options.get("size", "")),
        is_read_only=_is_read_only(mount_type, options),
        is_required=_parse_boolean(options.get("required", "false")),
        uid=parse_id(options.get("uid", "0")),
        gid=parse_id(options.get("gid", "0")),
    )


def _default_id(mount_type: str, options: Mapping[str, str]) -> str:
    target = options.get("target", "")
    if mount_type == "secret":
        return options.get("source") or posixpath.basename(target)
    return clean_path(target)


def _default_target(mount_type: str, mount_id: str, options: Mapping[str, str]) -> str:
    if mount_type != "secret":
        raise ValueError(f"--mount=type={mount_type} needs a target")
    if not mount_id:
        raise ValueError("--mount=type=secret needs an id")
    if options.get("env"):
        return ""
    return f"{SECRETS_DIRECTORY}/{posixpath.basename(mount_id)}"


def _absolute_target(target: str, working_dir: str) -> str:
    if not target:
        return ""
    path = clean_path(posixpath.join(working_dir, target))
    if not path:  # the root
        raise ValueError("the target of --mount cannot be /")
    return path


def _is_exclusive(sharing: str) -> bool:
    if sharing.lower() not in ("shared", "private", "locked"):
        raise ValueError("sharing must be shared, private or locked")
    return sharing.lower() != "shared"


def _is_read_only(mount_type: str, options: Mapping[str, str]) -> bool:
    if mount_type == "secret":
        return True
    if "ro" in options:
        return _parse_boolean(options["ro"])
    return mount_type == "bind"


def _parse_mode(text: str) -> int:
    if not OCTAL_MODE.fullmatch(text):
        raise ValueError(f"mode={text} is not an octal mode")
    return int(text, 8)


def _parse_size(text: str) -> str:
    if not text:
        return ""
    size = SIZE.fullmatch(text)
    if size is None:
        raise ValueError(f"size={text} is not a size, such as 64m")
    return size["number"] + size["unit"]


def _parse_boolean(text: str) -> bool:
    if text.lower() in ("true", "t", "1"):
        return True
    if text.lower() in ("false", "f", "0"):
        return False
    raise ValueError(f"{text} is neither true nor false")
