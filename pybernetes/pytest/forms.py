"""Reads the fixtures' arguments in the forms that a kubectl user writes. Pure.

Any other form raises ValueError with the right one.
"""

import inspect
import os
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import wraps
from typing import Any, TypeVar

import msgspec

from pybernetes.api.meta_v1 import LabelSelector
from pybernetes.component import yaml_text
from pybernetes.machinery import durations, labels
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Resource
from pybernetes.testbed.manifests import SUFFIXES, Manifest

C = TypeVar("C", bound=type)
Word = str | float | os.PathLike[str]
Selector = str | Mapping[str, Any] | LabelSelector

_FREE_NAMES = ("rbac.authorization.k8s.io", "certificates.k8s.io")
"""The groups in which a name may look like a flag or a selector."""
_FIELD = re.compile(r"(^|,)(metadata\.name|spec\.nodeName|status\.phase)!?=")
_OBJECT = re.compile(r"(po|pod|deploy|deployment|sts|statefulset|ds|daemonset|job)s?/[^=, ]+")


def invalid(argument: str, value: object, right: str) -> ValueError:
    """Return the error for an argument, which ends with the right form."""
    return ValueError(f"{argument}: Invalid value: {value!r}: {right}")


def kind_of(kind: Any) -> Resource | str:
    """Return the resource of a class, or else the name to look up."""
    if isinstance(getattr(kind, "resource", None), Resource):
        resource: Resource = kind.resource
        return resource
    if not isinstance(kind, str) or not re.fullmatch(r"\w[\w.-]*", kind):
        right = 'must be a class or a name, as in get("deploy", "web") or list("pods,svc", "a=b")'
        raise invalid("kind", kind, right)
    return kind


def target(kind: Any, name: Any) -> tuple[Any, Any]:
    """Return the kind and name of an object, which may both be in `kind`: `deploy/web`."""
    is_file = isinstance(kind, str) and kind.endswith(SUFFIXES) and not name
    if is_file or kind == "-f" or isinstance(kind, os.PathLike):
        raise invalid("kind", kind, 'for the objects of a file, use pyb.kubectl(verb, "-f", path)')
    if kind == "all":
        raise invalid("kind", kind, 'must be one kind; for several, loop over pyb.list("all")')
    if isinstance(kind, str) and "/" in kind and not name:
        kind, _, name = kind.partition("/")
    return kind, name


def name_of(resource: Resource, name: Any) -> str:
    """Return the name of one object."""
    pattern = r"[^/]+" if resource.group in _FREE_NAMES else r"(?!-)[^/=,*\s]+"
    if not isinstance(name, str) or not re.fullmatch(pattern, name):
        several = f'for several, loop over pyb.list("{resource.plural}", "app=web")'
        raise invalid("name", name, f'must name one {resource.kind}, such as "web"; {several}')
    return name


def selector_of(selector: Selector | None) -> str:
    """Return the text of a label selector, a dict of labels, or a workload's `spec.selector`."""
    right = 'must select labels, such as "app=web,tier!=db" or {"app": "web"}'
    try:
        text = _selector_text(selector)
        labels.parse(text or "")
    except BadRequest as error:
        raise invalid("selector", selector, f"{right}: {error.message}") from None
    if text is None or _OBJECT.fullmatch(text):
        raise invalid("selector", selector, right)
    if _FIELD.search(text):
        fields = f'pyb.kubectl("get", kind, "--field-selector={text}")'
        raise invalid("selector", selector, f"{right}; for fields, use {fields}")
    return text


def _selector_text(selector: object) -> str | None:
    if selector is None or isinstance(selector, str):
        return selector or ""
    if isinstance(selector, Mapping) and selector.keys() - {"matchLabels", "matchExpressions"}:
        if all(_is_word(each) and "," not in f"{key}{each}" for key, each in selector.items()):
            return str(labels.from_map(selector))
    elif isinstance(selector, Mapping | LabelSelector):
        with suppress(TypeError, AttributeError):  # its fields have other types
            return str(labels.from_label_selector(selector))
    return None


def _is_word(value: object) -> bool:
    return isinstance(value, str | int | float | os.PathLike) and not isinstance(value, bool)


def words(method: str, arguments: Sequence[Word], stdin: object) -> list[str]:
    """Return the arguments of a command as text, after checking its input too."""
    if not isinstance(stdin, str | None):
        raise invalid("stdin", stdin, "must be text, such as path.read_text() or json.dumps(obj)")
    for each in arguments:
        if not _is_word(each):
            right = "each argument must be a string, a number or a path; unpack a list with *"
            raise invalid(method, each, right)
    found = [os.fspath(each) if isinstance(each, os.PathLike) else str(each) for each in arguments]
    if found and re.match(r"\w[\w.-]*\s", found[0]):
        split = found[0].split()
        with suppress(ValueError):  # an unclosed quote
            split = shlex.split(found[0])
        raise invalid(method, found[0], f"pass each word as an argument: {repr(split)[1:-1]}")
    return found


def command_of(arguments: Sequence[Word], stdin: object) -> list[str]:
    """Return the command of `exec`, which may follow `--`."""
    command = words("exec", arguments[1:] if arguments[:1] == ("--",) else arguments, stdin)
    if not command or command[0].startswith("-"):
        right = 'must start with a program, as in exec("web", "ls", "-l", container="main")'
        raise invalid("exec", command, right)
    return command


def seconds(timeout: object) -> float:
    """Return a timeout that is given in seconds or as a duration."""
    if isinstance(timeout, int | float):
        return timeout
    try:
        return durations.parse(str(timeout)) / 1e9
    except ValueError:
        raise invalid("timeout_s", timeout, 'must be a number or a duration: 90, "2m"') from None


def patch_of(patch: Any) -> Any:
    """Return a patch, which may be JSON or YAML text."""
    right = 'must be a dict such as {"spec": {"replicas": 2}}, a list, or the JSON text of one'
    try:
        tree = yaml_text.parse(patch) if isinstance(patch, str) else patch
    except ValueError as error:
        raise invalid("patch", patch, f"{right}: {error}") from None
    if not isinstance(tree, dict | list):
        raise invalid("patch", patch, right)
    return tree


def manifest_of(manifest: Any) -> Manifest:
    """Return an argument of `apply`; one line of JSON becomes text instead of a path."""
    is_text = isinstance(manifest, str)
    if is_text and manifest.startswith("{"):
        return f"{manifest}\n"
    if not isinstance(manifest, Mapping | msgspec.Struct | str | os.PathLike) or (
        is_text and re.fullmatch(r"(-|https?://).*", str(manifest))
    ):
        right = (
            'must be a path, YAML text or a dict, as in apply("web.yaml", *others); for flags and'
            ' URLs, use pyb.kubectl("apply", ...)'
        )
        raise invalid("apply", manifest, right)
    return manifest


def with_usage(cls: C) -> C:
    """Make a class's public methods show their parameters when a call does not fit them."""
    for name, method in vars(cls).items():
        if inspect.isfunction(method) and not name.startswith("_"):
            setattr(cls, name, _with_usage(name, method))
    return cls


def _with_usage(name: str, method: Callable[..., Any]) -> Callable[..., Any]:
    def checked(*args: Any, **kwargs: Any) -> Any:
        __tracebackhide__ = True
        signature = inspect.signature(method)
        try:
            signature.bind(*args, **kwargs)
        except TypeError as error:
            _, *bare = (
                each.replace(annotation=each.empty) for each in signature.parameters.values()
            )
            owner = "pyb.cluster.in_namespace(name)." if "namespace" in kwargs else ""
            usage = f"{owner}{name}{inspect.Signature(bare)}"
            raise TypeError(f"{name}: {error}; use {usage}") from None
        return method(*args, **kwargs)

    async def awaited(*args: Any, **kwargs: Any) -> Any:
        __tracebackhide__ = True
        return await checked(*args, **kwargs)

    return wraps(method)(awaited if inspect.iscoroutinefunction(method) else checked)
