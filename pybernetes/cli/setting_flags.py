"""Turns the settings that `cluster/settings.py` declares into argparse flags."""

import argparse
import os
from typing import Any, get_args

from pybernetes.cluster import mounts
from pybernetes.cluster.setting_types import Syntax
from pybernetes.cluster.settings import SETTINGS, ClusterSettings, flag_of
from pybernetes.operations.backup import locations

from .arguments import Add, CommaSeparated, absolute_path


def add_setting(add: Add, name: str, help: str = "") -> None:
    """Add the flag of a setting. A command other than `up` may give it its own `help`.

    The flag has no default in argparse: if it is absent, the cluster keeps its saved value.
    """
    setting = SETTINGS[name]
    options = _parsing_options(name)
    if setting.metavar:
        options["metavar"] = setting.metavar
    help = (help or setting.help).format(default=setting.default)
    add(flag_of(name), dest=name, help=help, **options)


def _parsing_options(name: str) -> dict[str, Any]:
    """Return the arguments of `add_argument` that turn the flag's text into a value."""
    match SETTINGS[name].syntax:
        case Syntax.LIST:
            return {"action": CommaSeparated}
        case Syntax.MOUNTS:
            return {"action": CommaSeparated, "type": _mounts}
        case Syntax.FILE:
            return {"type": absolute_path}
        case Syntax.DOCKER_CONFIG:
            return {"type": absolute_path, "nargs": "?", "const": _docker_config_file()}
        case Syntax.BACKUP_LOCATION:
            return {"type": locations.parse}
        case Syntax.BY_TYPE:
            field_type = ClusterSettings.__annotations__[name]
            if field_type is bool:
                return {"action": argparse.BooleanOptionalAction}
            union_members = get_args(field_type)  # as in `int | None`
            return {"type": union_members[0] if union_members else field_type}


def _mounts(text: str) -> str:
    try:
        return mounts.parse(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"Invalid value: {text!r}: {error}") from error


def _docker_config_file() -> str:
    directory = os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker")
    return os.path.join(directory, "config.json")
