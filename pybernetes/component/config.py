"""Configuration: one frozen dataclass defines a program's flags, environment variables and help.

Each field is declared with `option`. For example, the field `dns_port` of `pybernetes-proxy` is set
by the flag `--dns-port`, or by the variable `PYBERNETES_PROXY_DNS_PORT`.
"""

import argparse
import dataclasses
import math
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence, Set
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import Any, Union, cast, get_args, get_origin

_TRUE_WORDS = frozenset({"1", "true", "yes", "on"})
_FALSE_WORDS = frozenset({"0", "false", "no", "off"})
_METAVARS: dict[Any, str] = {bool: "BOOL", int: "INT", float: "NUMBER", Path: "PATH"}


class ConfigError(ValueError):
    """A flag or environment variable is invalid; the message names it."""


def option[T](
    default: T,
    help: str,
    *,
    secret: bool = False,
    alias: str = "",
    minimum: float = -math.inf,
    maximum: float = math.inf,
) -> T:
    """Declare a setting; `dataclasses.MISSING` as its default makes it required.

    A `secret` setting is never printed. `alias` is a second flag, with its own environment
    variable. `minimum` and `maximum` bound numbers.
    """
    metadata = {"help": help, "secret": secret, "alias": alias, "range": (minimum, maximum)}
    field: Any = dataclasses.field(default=default, metadata=metadata)
    return cast("T", field)


@contextmanager
def checking(flag: str, value: object) -> Iterator[None]:
    """Turn a ValueError into a ConfigError that names the flag and its value."""
    try:
        yield
    except ValueError as error:
        raise ConfigError(f"{flag}: Invalid value: {value!r}: {error}") from error


def environment_prefix(program: str) -> str:
    """Return the prefix of a program's environment variables."""
    return program.upper().replace("-", "_") + "_"


def flags_of(field: dataclasses.Field[Any]) -> list[str]:
    """Return the flag of a setting, then its alias if it has one."""
    flag = _flag_of(field.name)
    alias = field.metadata["alias"]
    return [flag, alias] if alias else [flag]


def _flag_of(field_name: str) -> str:
    return "--" + field_name.replace("_", "-")


def variable_of(prefix: str, flag: str) -> str:
    """Return the environment variable of a flag."""
    return prefix + flag.removeprefix("--").replace("-", "_").upper()


def parse[C](config: type[C], program: str, argv: Sequence[str], environ: Mapping[str, str]) -> C:
    """Read settings: a flag wins over the environment, which wins over the default.

    `--help` prints and exits as argparse does. Raises ConfigError for unknown or malformed
    settings.
    """
    config_class: Any = config
    fields = dataclasses.fields(config_class)
    prefix = environment_prefix(program)
    variables = {
        field.name: [variable_of(prefix, flag) for flag in flags_of(field)] for field in fields
    }
    all_variables = {name for names in variables.values() for name in names}
    _reject_unknown_environment(prefix, all_variables, environ)
    flag_values = _parse_simple_flags(argv, {field.name for field in fields})
    if flag_values is None:
        flag_values = vars(build_parser(config_class, program).parse_args(argv))
    values: dict[str, Any] = {}
    for field in fields:
        text = _combine_repeats(field.type, flag_values.get(field.name))
        source = _flag_of(field.name)
        if text is None and (variable := _find_set_variable(variables[field.name], environ)):
            text = environ[variable]
            source = variable
        if text is not None:
            values[field.name] = _convert(field.type, text, source)
            _check_range(values[field.name], field.metadata["range"], source)
            if field.name.endswith("listen"):  # by convention, an address to listen on
                check_address(text, source)
        elif field.default is dataclasses.MISSING:
            raise ConfigError(f"{_flag_of(field.name)}: Required value")
    try:
        return config(**values)
    except ValueError as error:
        raise ConfigError(str(error)) from error


def _find_set_variable(variables: Sequence[str], environ: Mapping[str, str]) -> str | None:
    """Return the first of a setting's variables that is set. Raises ConfigError if they differ."""
    set_variables = [name for name in variables if name in environ]
    if len({environ[name] for name in set_variables}) > 1:
        raise ConfigError(f"{' and '.join(set_variables)} are the same setting, but differ")
    return set_variables[0] if set_variables else None


def _combine_repeats(hint: Any, texts: Sequence[str] | None) -> str | None:
    """Return the value of a flag that may be repeated: lists accumulate, else the last one wins."""
    if not texts:
        return None
    return ",".join(texts) if get_origin(hint) is tuple else texts[-1]


def _parse_simple_flags(argv: Sequence[str], names: Set[str]) -> dict[str, list[str]] | None:
    """Parse arguments that all have the form `--name=value`; None if argparse is needed.

    The supervisor, which starts the cluster's services, passes only this form. Avoiding argparse
    saves each service 0.3 MiB.
    """
    flag_values: dict[str, list[str]] = {}
    for argument in argv:
        flag, equals_sign, text = argument.partition("=")
        name = flag.removeprefix("--").replace("-", "_")
        if not (equals_sign and name in names and flag == _flag_of(name)):
            return None
        flag_values.setdefault(name, []).append(text)
    return flag_values


def overlaid[C](config: C, program: str, overrides: Mapping[str, str]) -> C:
    """Return `config` with `overrides` applied to the settings that still have their defaults.

    The keys of `overrides` are flags without the leading dashes, as in `{"dns-port": "53"}`. Flags
    that the program does not have are ignored. Raises ConfigError.
    """
    config_class: Any = type(config)
    key_by_field = {key.replace("-", "_"): key for key in overrides}
    overridden_names = [
        field.name for field in dataclasses.fields(config_class) if field.name in key_by_field
    ]
    known_keys = [key_by_field[name] for name in overridden_names]
    flags = [f"--{key}={overrides[key]}" for key in known_keys]
    # Parsing the overrides as flags converts and validates their values.
    parsed = parse(config_class, program, flags, {})
    defaults = config_class()
    changes = {
        name: getattr(parsed, name)
        for name in overridden_names
        if getattr(config, name) == getattr(defaults, name)
    }
    changed: C = dataclasses.replace(cast("Any", config), **changes)
    return changed


def describe(config: object) -> dict[str, str]:
    """Return the effective settings as strings for the first log line, with secrets hidden."""
    settings = {}
    for field in dataclasses.fields(cast("Any", config)):
        is_secret = field.metadata.get("secret")
        settings[field.name] = (
            "<hidden>" if is_secret else _format_value(getattr(config, field.name))
        )
    return settings


def _format_value(value: object) -> str:
    if value is None:
        return ""
    if isinstance(value, bool):
        return str(value).lower()
    return ",".join(map(str, value)) if isinstance(value, tuple) else str(value)


def _reject_unknown_environment(prefix: str, names: set[str], environ: Mapping[str, str]) -> None:
    for variable in environ:
        if variable.startswith(prefix) and variable.upper() not in names:
            raise ConfigError(f"{variable}: unknown setting in the environment")


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> Any:
        raise ConfigError(message)


@cache
def build_parser(config: Hashable, program: str) -> argparse.ArgumentParser:
    """Return the parser of a program's flags; docs/cli.md is generated from it."""
    parser = _Parser(
        prog=program,
        usage="%(prog)s [FLAGS]",
        description=config.__doc__ or "",
        epilog="Each flag has an environment variable, such as"
        f" {environment_prefix(program)}TLS_CA for --tls-ca. A flag overrides its variable."
        " A LIST is comma-separated; repeating its flag adds to it.",
        allow_abbrev=False,
    )
    for field in sorted(dataclasses.fields(cast("Any", config)), key=lambda field: field.name):
        help = field.metadata["help"] + _describe_default(field.default)
        type_arguments = get_args(field.type)  # of `X | None` or `tuple[X, ...]`
        kind = type_arguments[0] if type_arguments else field.type
        # A boolean flag without a value means true.
        flag_options: dict[str, Any] = {"nargs": "?", "const": "true"} if kind is bool else {}
        parser.add_argument(
            *flags_of(field),
            dest=field.name,
            action="append",
            metavar="LIST" if get_origin(field.type) is tuple else _METAVARS.get(kind, "STRING"),
            help=help.replace("%", "%%"),
            **flag_options,
        )
    return parser


def _describe_default(value: object) -> str:
    if value is dataclasses.MISSING:
        return " (required)"
    if value in (None, "", ()):
        return ""
    return f" (default {_format_value(value)})"


def check_address(text: str, source: str) -> None:
    """Raise ConfigError unless `text` is empty, host:port or a Unix socket."""
    _, colon, port = text.rpartition(":")
    is_host_port = colon and port.isdecimal() and int(port) <= 65535
    if text and not text.startswith("unix:") and not is_host_port:
        raise ConfigError(f"{source}: Invalid value: {text!r}: must be host:port")


def _check_range(value: object, limits: tuple[float, float], source: str) -> None:
    minimum, maximum = limits
    if not isinstance(value, int | float) or minimum <= value <= maximum:
        return
    if value < minimum:
        rule = f"at least {minimum}"
    elif value > maximum:
        rule = f"at most {maximum}"
    else:  # NaN
        rule = "a number"
    raise ConfigError(f"{source}: Invalid value: {value}: must be {rule}")


def _convert(hint: Any, text: str, source: str) -> Any:
    """Convert text to the type `hint`. `source` is the flag or variable to name in an error."""
    if get_origin(hint) is Union:
        inner = [kind for kind in get_args(hint) if kind is not type(None)]
        return _convert(inner[0], text, source) if text else None
    if get_origin(hint) is tuple:
        return tuple(part.strip() for part in text.split(",") if part.strip())
    if hint is bool:
        if text.lower() in _TRUE_WORDS | _FALSE_WORDS:
            return text.lower() in _TRUE_WORDS
        raise ConfigError(f"{source}: Invalid value: {text!r}: must be true or false")
    convert: Callable[[str], Any] = {int: int, float: float, Path: Path}.get(hint, str)
    try:
        return convert(text)
    except ValueError as error:
        expected = {int: "an integer", float: "a number"}[hint]
        raise ConfigError(f"{source}: Invalid value: {text!r}: must be {expected}") from error
