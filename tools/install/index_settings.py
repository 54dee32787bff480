"""Reads the user's package index, proxy and CA, and translates them between pip and uv.

`installers.py` may use either tool, and they do not read each other's settings. Each tool reads its
own settings itself. Of uv's, pip gets only the sources of packages: it needs them to install uv.
Sources: https://pip.pypa.io/en/stable/topics/configuration/ and
https://docs.astral.sh/uv/concepts/configuration-files/.
"""

import configparser
import os
import re
import sys
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote, urlsplit

Environment = Mapping[str, str]

PYPI = "https://pypi.org/simple"
UV_VARIABLES = {
    "index-url": ("UV_DEFAULT_INDEX",),
    "extra-index-url": ("UV_EXTRA_INDEX_URL",),
    "trusted-host": ("UV_INSECURE_HOST",),
    "cert": ("SSL_CERT_FILE",),
    "client-cert": ("SSL_CLIENT_CERT",),
    "proxy": ("HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"),
    "timeout": ("UV_HTTP_TIMEOUT",),
    "default-timeout": ("UV_HTTP_TIMEOUT",),
    "retries": ("UV_HTTP_RETRIES",),
}
"""uv's variables for each setting of pip. Flags would show passwords in the process list."""
UV_FLAGS = {"find-links": "--find-links", "constraint": "--constraints"}
UV_SWITCHES = {"no-index": "--no-index", "no-cache-dir": "--no-cache"}
UV_OWN_INDEX_VARIABLES = ("UV_INDEX", "UV_INDEX_URL", "UV_EXTRA_INDEX_URL", "UV_OFFLINE")
"""uv's variables that would override the index that the user has given pip."""
IRRELEVANT_TO_UV = {
    "break-system-packages",
    "cache-dir",
    "disable-pip-version-check",
    "index",  # only for `pip search`
    "no-color",
    "no-input",
    "no-python-version-warning",
    "no-warn-script-location",
    "progress-bar",
    "quiet",
    "require-virtualenv",
    "root-user-action",
    "verbose",
}
"""pip's settings that change neither what is installed nor where it comes from."""
TRUE = ("y", "yes", "t", "true", "on", "1")


class Settings(NamedTuple):
    """Both tools' settings, under the names of pip's options."""

    of_pip: dict[str, str]
    of_uv: dict[str, str]

    @property
    def merged(self) -> dict[str, str]:
        """What pip gets. Its own settings win."""
        return self.of_uv | self.of_pip


class UvIndex(NamedTuple):
    """An index of uv. Only the default one replaces PyPI."""

    url: str
    name: str = ""
    is_default: bool = False


def read(environment: Environment) -> Settings:
    """Read the variables and files of both tools. Raises ValueError if a file is invalid."""
    of_pip = _read_pip(environment)
    of_uv = {} if "index-url" in of_pip else _read_uv(environment)
    return Settings(of_pip, of_uv)


def obstacle_to_uv(settings: Settings) -> str:
    """Return why uv might not do what the user has told pip; empty if it would."""
    if sys.platform != "linux":
        return "pip's settings are translated for uv only on Linux"
    supported_names = {*UV_VARIABLES, *UV_FLAGS, *UV_SWITCHES, *IRRELEVANT_TO_UV}
    if unknown := sorted(settings.of_pip.keys() - supported_names):
        return f"only pip has these settings: {', '.join(unknown)}"
    for name in UV_FLAGS:
        if "@" in settings.of_pip.get(name, ""):
            return f"uv would show the login of {name} in the process list"
    return ""


def index_url(settings: Settings) -> str | None:
    """Return the main index, or None if the user wants none to be used."""
    if settings.merged.get("no-index", "").lower() in TRUE:
        return None
    return settings.merged.get("index-url", PYPI)


def pip_environment(settings: Settings, environment: Environment) -> dict[str, str]:
    """Return the environment in which the pip of any virtualenv has these settings."""
    variables = dict(environment)
    for name, value in settings.merged.items():
        variables[f"PIP_{name.upper().replace('-', '_')}"] = value
    return variables


def uv_environment(settings: Settings, environment: Environment) -> dict[str, str]:
    """Return the environment in which uv has pip's settings, before its own."""
    variables = dict(environment)
    variables.setdefault("UV_SYSTEM_CERTS", "true")  # pip trusts the system's CAs
    if "index-url" in settings.of_pip:
        for name in (*UV_OWN_INDEX_VARIABLES, "UV_CONFIG_FILE"):
            variables.pop(name, None)
        variables["UV_NO_CONFIG"] = "true"
    elif environment.get("UV_CONFIG_FILE"):  # uv runs in another directory
        variables["UV_CONFIG_FILE"] = os.path.abspath(environment["UV_CONFIG_FILE"])
    for name in ("SSL_CERT_FILE", "CURL_CA_BUNDLE", "REQUESTS_CA_BUNDLE"):
        if environment.get(name):
            variables["SSL_CERT_FILE"] = os.path.abspath(environment[name])
    if "extra-index-url" in settings.of_pip:
        variables["UV_INDEX_STRATEGY"] = "unsafe-best-match"  # pip looks in every index
    for name, value in settings.of_pip.items():
        for variable in UV_VARIABLES.get(name, ()):
            variables[variable] = " ".join(_words(value))
    return variables


def uv_flags(settings: Settings) -> list[str]:
    """Return the flags for those settings of pip that `uv_environment` leaves out."""
    flags = []
    for name, value in settings.of_pip.items():
        if name in UV_FLAGS:
            flags += [f"{UV_FLAGS[name]}={word}" for word in _words(value)]
        elif name in UV_SWITCHES and value.lower() in TRUE:
            flags.append(UV_SWITCHES[name])
    return flags


def _words(value: str) -> list[str]:
    """Split a list, and make its paths absolute: uv runs in another directory."""
    words = map(os.path.expanduser, value.split())
    return [os.path.abspath(word) if os.path.exists(word) else word for word in words]


def _read_pip(environment: Environment) -> dict[str, str]:
    """Return pip's settings. Variables override `[install]`, which overrides `[global]`."""
    sections: dict[str, dict[str, str]] = {"global": {}, "install": {}}
    for file in _pip_files(environment):
        parser = configparser.RawConfigParser()
        try:
            parser.read(file)
        except configparser.Error:  # its message quotes the line, which may hold a password
            raise ValueError(f"{file} is not a valid configuration file of pip") from None
        for section in filter(parser.has_section, sections):
            sections[section] |= {_option(name): value for name, value in parser.items(section)}
    variables = {
        _option(name.removeprefix("PIP_")): value
        for name, value in environment.items()
        if name.startswith("PIP_") and name not in ("PIP_CONFIG_FILE", "PIP_VERSION")
    }
    settings: dict[str, str] = {}
    for source in (*sections.values(), variables):
        settings |= {name: value for name, value in source.items() if value}
    return settings


def _option(name: str) -> str:
    return name.lower().replace("_", "-").removeprefix("--")


def _pip_files(environment: Environment) -> list[Path]:
    """Return pip's configuration files on Linux. A later one wins."""
    named = environment.get("PIP_CONFIG_FILE", "")
    if named == os.devnull:
        return []
    files = [directory / "pip/pip.conf" for directory in _system_directories(environment)]
    files.append(Path("/etc/pip.conf"))
    if not os.path.exists(named):
        files.append(_home(environment) / ".pip/pip.conf")
        files.append(_user_directory(environment) / "pip/pip.conf")
    files.append(Path(sys.prefix, "pip.conf"))
    if named:
        files.append(Path(named))
    return files


def _read_uv(environment: Environment) -> dict[str, str]:
    """Return the settings with which pip asks the same sources as uv would."""
    tables = _uv_tables(environment)
    indexes = _indexes_in_variables(environment)
    for table in tables:
        indexes += _indexes_in_table(table)
    default = [_with_login(index, environment) for index in indexes if index.is_default]
    additional = [_with_login(index, environment) for index in indexes if not index.is_default]
    links = [link for table in tables for link in table.get("find-links", ())]
    is_offline = environment.get("UV_OFFLINE", "").lower() in TRUE
    forbids_indexes = any(table.get("no-index") or table.get("offline") for table in tables)
    settings = {
        "index-url": default[0] if default else "",
        "extra-index-url": " ".join(additional),
        "find-links": " ".join(links),
        "no-index": "true" if is_offline or forbids_indexes else "",
        # uv has more ways to log in. pip must skip an index that refuses it, and not prompt.
        "no-input": "true" if additional else "",
    }
    return {name: value for name, value in settings.items() if value}


def _uv_tables(environment: Environment) -> list[dict[str, Any]]:
    """Return the tables of uv's configuration files. An earlier one wins."""
    tables = []
    for file in filter(os.path.isfile, reversed(_uv_files(environment))):
        try:
            document = tomllib.loads(file.read_text(encoding="utf-8"))
        except tomllib.TOMLDecodeError as error:
            raise ValueError(f"{file} is not valid TOML: {error}") from None
        tables += [document.get("pip", {}), document]
    return tables


def _indexes_in_variables(environment: Environment) -> list[UvIndex]:
    indexes = [_parse_index(word) for word in environment.get("UV_INDEX", "").split()]
    if default := environment.get("UV_DEFAULT_INDEX") or environment.get("UV_INDEX_URL"):
        indexes.append(_parse_index(default)._replace(is_default=True))
    return indexes


def _parse_index(text: str) -> UvIndex:
    """Parse URL or NAME=URL."""
    name, _, url = text.partition("=")
    is_named = ":" not in name and url != ""
    return UvIndex(url, name) if is_named else UvIndex(text)


def _indexes_in_table(table: dict[str, Any]) -> list[UvIndex]:
    indexes = [
        UvIndex(entry["url"], name=entry.get("name", ""), is_default=entry.get("default", False))
        for entry in table.get("index", ())
        if entry.get("default") or not entry.get("explicit")
    ]
    if "index-url" in table:
        indexes.append(UvIndex(table["index-url"], is_default=True))
    return indexes


def _with_login(index: UvIndex, environment: Environment) -> str:
    """Return an index's URL, with the login of UV_INDEX_NAME_USERNAME and _PASSWORD if any."""
    prefix = "UV_INDEX_" + re.sub(r"[^A-Z0-9]", "_", index.name.upper())
    username = quote(environment.get(f"{prefix}_USERNAME", ""), safe="")
    password = quote(environment.get(f"{prefix}_PASSWORD", ""), safe="")
    parts = urlsplit(index.url)
    if not (parts.netloc and (username or password)):
        return index.url
    _, _, host = parts.netloc.rpartition("@")
    # A username without a password may be a token. pip's messages hide it unless a colon follows.
    login = f"{username}:{password}" if password else username
    return parts._replace(netloc=f"{login}@{host}").geturl()


def _uv_files(environment: Environment) -> list[Path]:
    """Return uv's configuration files outside a project. A later one wins."""
    if named := environment.get("UV_CONFIG_FILE"):
        return [Path(named)]
    if environment.get("UV_NO_CONFIG", "").lower() in TRUE:
        return []
    system = reversed(_system_directories(environment))
    directories = (Path("/etc"), *system, _user_directory(environment))
    return [directory / "uv/uv.toml" for directory in directories]


def _system_directories(environment: Environment) -> list[Path]:
    return [Path(path) for path in (environment.get("XDG_CONFIG_DIRS") or "/etc/xdg").split(":")]


def _user_directory(environment: Environment) -> Path:
    return Path(environment.get("XDG_CONFIG_HOME") or _home(environment) / ".config")


def _home(environment: Environment) -> Path:
    return Path(environment.get("HOME") or os.path.expanduser("~"))
