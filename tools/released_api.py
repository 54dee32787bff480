"""Check that the released public API still exists; with --release, record a new release.

released_api.txt has a line for each name of docs/public-api.md, with its members after a colon:

    module    exported names
    class     public attributes
    def       `N:name` is a positional parameter, `name` a keyword-only one; `!`: required
    command   `--flag`, `--flag=default`, `--flag:choice`; `N:` is a positional argument

Anything may be added, except a required parameter or a default for a released flag.
protos/ has its own list.
"""

import argparse
import importlib
import inspect
import pkgutil
import re
import runpy
import sys
import tomllib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import MISSING, fields
from pathlib import Path
from typing import Any
from urllib.parse import quote

import yaml

ROOT = Path(__file__).parents[1]
BASELINE = Path(__file__).with_suffix(".txt")
HEADER = "# The public API of all releases. Written by `tools/released_api.py --release`.\n"
MODULES = {
    "pybernetes.client": r"__all__",
    "pybernetes.pytest": r"__all__",
    "pybernetes.scheduling": r"__all__",
    "pybernetes.client.settle": r"components|Components|NotSettledError",
    "pybernetes.component.rpc_channel": r"__all__",
    "pybernetes.machinery.errors": r"[A-Z][a-z]\w+",
}
"""The public names of each module: its `__all__`, or the names defined in it that match the
pattern.
"""
INTERNAL = {
    "pybernetes.client.ObjectsClient": {"gate", "metrics", "watches"},
    "pybernetes.client.ObjectsClient.watch": {"on_open"},
    "pybernetes.client.settle.Components": {"absent"},
    "pybernetes.pytest.AsyncNodeFault": {"__init__"},
    "pybernetes.pytest.AsyncNodes": {"__init__"},
    "pybernetes.pytest.Cluster": {"event_reader"},
    "pybernetes.pytest.Cluster.__init__": {"annotations", "summary"},
    "pybernetes.pytest.Clusters": {"claim_node_faults"},
    "pybernetes.pytest.Clusters.__init__": {"keeps_namespaces", "summary"},
    "pybernetes.pytest.NodeFault": {"__init__"},
    "pybernetes.pytest.Nodes": {"__init__", "claim", "close", "describe_healed"},
}
"""The members of classes, and the keywords of methods, that only our other modules use.

They look public, but are not released.
"""
NAMES_ONLY = ("pybernetes.transport", "pybernetes.transport.engine", "pybernetes.schema.wire")
"""Modules that have an `__all__`, but no documented signatures."""
PROGRAMS = ("api_fuzz", "dra_driver", "pod_signer", "robustness", "simulated_store")
"""The modules of `pybernetes.testing` that users run with `python -m`."""
VARIABLE = r"PYBERNETES_(?:DATA_DIR|TRANSPORT|IMAGE_STORE|ENVTEST_CONTROLLERS|KIND_\w+|GRPC_)"
"""The pattern of the public environment variables."""
ASSIGNED_ATTRIBUTE = re.compile(r"self\.(\w+)(?=(?:, self\.\w+)*(?::[^=\n]+)? = )")
"""Finds `a` in `self.a = `, `self.a: int = ` and `self.a, self.b = `."""

Api = dict[str, list[str]]
"""The members of each name. An "entry" is one name with its members: a line of the baseline."""
Entries = Iterator[tuple[str, Iterable[str]]]


def parameters(function: Any) -> Iterator[str]:
    """Yield a function's parameters in the baseline's notation."""
    declared = inspect.signature(function).parameters.values()
    explicit = [parameter for parameter in declared if parameter.name not in ("self", "cls")]
    for index, parameter in enumerate(explicit):
        if parameter.kind is parameter.VAR_POSITIONAL:
            yield "*"
        elif parameter.kind is parameter.VAR_KEYWORD:
            yield "**"
        else:
            position = "" if parameter.kind is parameter.KEYWORD_ONLY else f"{index}:"
            required_mark = "!" if parameter.default is parameter.empty else ""
            yield position + parameter.name + required_mark


def instance_attributes(cls: type) -> list[str]:
    """Return the attributes that a class's own `__init__` assigns, if that has a source file."""
    code = getattr(vars(cls).get("__init__"), "__code__", None)
    if code is None or not Path(code.co_filename).is_file():
        return []
    return ASSIGNED_ATTRIBUTE.findall(inspect.getsource(code))


def class_entries(path: str, cls: type) -> Entries:
    """Yield the entries of a class and its methods, with what it inherits from our classes."""
    names: set[str] = set()
    for base in cls.__mro__:
        if base.__module__.startswith("pybernetes."):
            names |= {*vars(base), *inspect.get_annotations(base), *instance_attributes(base)}
    names -= INTERNAL.get(path, set())
    public = sorted(name for name in names if not name.startswith("_"))
    yield f"class {path}", public
    for name in (*sorted(names & {"__init__", "__call__"}), *public):
        member = getattr(cls, name, None)
        is_method = inspect.isfunction(member) or inspect.ismethod(member)
        # the placeholder __init__ of a Protocol
        if is_method and member.__name__ != "_no_init_or_replace_init":
            internal = INTERNAL.get(f"{path}.{name}", set())
            released = [each for each in parameters(member) if each not in internal]
            yield f"def {path}.{name}", released


def module_entries(path: str, pattern: str) -> Entries:
    """Yield the entries of a module and its public names. MODULES explains `pattern`."""
    module = importlib.import_module(path)
    if pattern == "__all__":
        names = module.__all__
    else:
        names = [
            name
            for name, member in vars(module).items()
            if getattr(member, "__module__", "") == path and re.fullmatch(pattern, name)
        ]
    yield f"module {path}", sorted(names)
    for name in names:
        value = getattr(module, name)
        if inspect.isfunction(value):
            yield f"def {path}.{name}", parameters(value)
        elif inspect.isclass(value) and not path.startswith("pybernetes.api."):
            yield from class_entries(f"{path}.{name}", value)


def python_entries() -> Entries:
    for path, pattern in MODULES.items():
        yield from module_entries(path, pattern)
    for path in NAMES_ONLY:
        yield f"module {path}", sorted(importlib.import_module(path).__all__)
    for module in pkgutil.iter_modules([str(ROOT / "pybernetes" / "api")], "pybernetes.api."):
        yield from module_entries(module.name, r"[A-Z]\w*")


def pytest_entries() -> Entries:
    plugin = importlib.import_module("pybernetes.pytest.plugin")
    yield "pytest fixtures", [name for name in vars(plugin) if re.fullmatch(r"pyb(_.*)?", name)]
    usage = importlib.import_module("pybernetes.pytest.marker").usage()
    yield "pytest marker", re.findall(r'^\w+|\w+=[\w"*]+', usage.partition("):")[0])


def flag_entries(name: str, parser: argparse.ArgumentParser) -> Entries:
    """Yield the entries of a command and of its subcommands."""
    members = []
    position = 0
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for command, subparser in action.choices.items():
                yield from flag_entries(f"{name} {command}", subparser)
        elif action.help != argparse.SUPPRESS and not isinstance(action, argparse._HelpAction):
            flags = action.option_strings or [f"{position}:"]
            if not action.option_strings:
                position += 1
            required_mark = "!" if action.required else ""
            members += [flag + required_mark for flag in flags]
            members += [f"{flags[-1]}:{format_value(choice)}" for choice in action.choices or ()]
            if action.default not in (None, "", [], (), argparse.SUPPRESS) and action.nargs != 0:
                members.append(f"{flags[-1]}={format_value(action.default)}")
    yield f"command {name}", members


def format_value(value: object) -> str:
    """Return a flag's default or choice as one percent-encoded word."""
    joined = ",".join(map(str, value)) if isinstance(value, tuple | list) else str(value)
    return quote(joined, safe="/:,*=<%")


def command_entries(parsers: Iterable[argparse.ArgumentParser]) -> Entries:
    """Yield the entries of all commands, the installed scripts, and the services' defaults."""
    for parser in parsers:
        yield from flag_entries(parser.prog, parser)
    scripts = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
    yield "scripts", scripts
    for program, entry_point in scripts.items():
        if "services." in entry_point:
            config = importlib.import_module(entry_point.replace("__main__:main", "config")).Config
            defaults = [
                f"--{field.name.replace('_', '-')}={format_value(field.default)}"
                for field in fields(config)
                if field.default not in (MISSING, None, "", ())
            ]
            yield f"command {program}", defaults


def file_entries() -> Entries:
    """Yield the make targets, environment variables, test programs and GitHub actions' inputs."""
    makefile = (ROOT / "Makefile").read_text()
    yield "make targets", re.findall(r"^([a-z-]+):.*## ", makefile, re.MULTILINE)
    sources = (path.read_text() for path in (ROOT / "pybernetes").rglob("*.py"))
    yield "variables", sorted({name for source in sources for name in re.findall(VARIABLE, source)})
    programs = {path.stem for path in (ROOT / "pybernetes" / "testing").iterdir()}
    yield "python -m", [f"pybernetes.testing.{name}" for name in PROGRAMS if name in programs]
    yield "action inputs", yaml.safe_load((ROOT / "action.yml").read_text())["inputs"]
    kind_action = yaml.safe_load((ROOT / "kind-action/action.yml").read_text())
    yield "kind-action inputs", kind_action["inputs"]


def merge_entries(*groups: Iterable[tuple[str, Iterable[str]]]) -> Api:
    """Collect entries into an API. Entries of the same name are joined, without duplicates."""
    api: Api = {}
    for group in groups:
        for name, members in group:
            api[name] = list(dict.fromkeys((*api.get(name, ()), *members)))
    return api


def current() -> Api:
    """Return the public API of this checkout."""
    parsers = runpy.run_path(str(ROOT / "tools" / "cli_reference.py"))["parsers"]()
    kind = importlib.import_module("pybernetes.cli.kind").build_parser()
    commands = command_entries((*parsers, kind))
    return merge_entries(python_entries(), pytest_entries(), commands, file_entries())


def breaks(released: Api, current_api: Api) -> Iterator[str]:
    """Yield each breaking change: a removed member, a new required parameter or a new default."""
    for name, members in released.items():
        if name not in current_api:
            yield f"{name} was removed"
            continue
        current_members = current_api[name]
        for member in members:
            optional_form = member.removesuffix("!")  # a required member may become optional
            if member not in current_members and optional_form not in current_members:
                yield f"{name}: {member} was removed or changed"
        for member in current_members:
            if member.endswith("!") and member not in members:
                yield f"{name}: {member[:-1]} is newly required"
            flag, has_default, _ = member.partition("=")
            had_default = any(old_member.startswith(f"{flag}=") for old_member in members)
            if has_default and flag in members and not had_default:
                yield f"{name}: {member} is a new default"


def read(baseline: Path = BASELINE) -> Api:
    """Return the released API from a baseline file."""
    rows = (line.partition(":") for line in baseline.read_text().splitlines()[1:])
    return {name: members.split() for name, _, members in rows}


def write(api: Api) -> None:
    lines = (" ".join((f"{name}:", *members)) + "\n" for name, members in sorted(api.items()))
    BASELINE.write_text(HEADER + "".join(lines))


def main(argv: Sequence[str] | None = None) -> int:
    """Return 1 for an incompatible change, which is never recorded."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--release", action="store_true", help="record the current API")
    arguments = parser.parse_args(argv)
    current_api = current()
    if breaking_changes := list(breaks(read(), current_api)):
        print("Incompatible with a release:", *breaking_changes, sep="\n  ")
        return 1
    if arguments.release:
        write(current_api)
    return 0


if __name__ == "__main__":
    sys.exit(main())
