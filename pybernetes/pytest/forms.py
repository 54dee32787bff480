"""Checks and normalizes the arguments that tests pass to the methods of `pyb`.

They may have the forms that a kubectl user writes, such as `"deploy/web"` or `"2m"`. Any other form
raises a ValueError that shows how to write the argument.
"""

import inspect
import os
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import wraps
from typing import Any

import msgspec

from pybernetes.api.meta_v1 import LabelSelector
from pybernetes.component import yaml_text
from pybernetes.machinery import durations, labels
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Resource
from pybernetes.testbed.manifests import SUFFIXES, Manifest

Word = str | float | os.PathLike[str]
"""One argument of a command line."""
Selector = str | Mapping[str, Any] | LabelSelector

_GROUPS_WITH_FREE_NAMES = ("rbac.authorization.k8s.io", "certificates.k8s.io")
"""The API groups whose objects may have names that look like a flag or a selector."""
# Two mistakes that are also valid label selectors, and would silently select nothing: a field
# selector such as `status.phase=Running`, and an object such as `deploy/web`.
_FIELD_SELECTOR = re.compile(r"(^|,)(metadata\.name|spec\.nodeName|status\.phase)!?=")
_KIND_AND_NAME = re.compile(
    r"(po|pod|deploy|deployment|sts|statefulset|ds|daemonset|job)s?/[^=, ]+"
)


def invalid(argument: str, value: object, advice: str) -> ValueError:
    """Return the error for an argument. The `advice` says how to write it."""
    return ValueError(f"{argument}: Invalid value: {value!r}: {advice}")


def kind_of(kind: Any) -> Resource | str:
    """Return the resource of an API class such as `Pod`.

    A name such as "deploy" is only checked.
    """
    if isinstance(getattr(kind, "resource", None), Resource):
        resource: Resource = kind.resource
        return resource
    if not isinstance(kind, str) or not re.fullmatch(r"\w[\w.-]*", kind):
        advice = 'must be a class or a name, as in get("deploy", "web") or list("pods,svc", "a=b")'
        raise invalid("kind", kind, advice)
    return kind


def kind_and_name(kind: Any, name: Any) -> tuple[Any, Any]:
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
    """Return `name` if it names one object, and does not look like a flag, selector or wildcard."""
    # No name has a slash. Most also have no leading "-", and no "=", ",", "*" or whitespace.
    pattern = r"[^/]+" if resource.group in _GROUPS_WITH_FREE_NAMES else r"(?!-)[^/=,*\s]+"
    if not isinstance(name, str) or not re.fullmatch(pattern, name):
        several = f'for several, loop over pyb.list("{resource.plural}", "app=web")'
        raise invalid("name", name, f'must name one {resource.kind}, such as "web"; {several}')
    return name


def selector_of(selector: Selector | None) -> str:
    """Return the text of a label selector, a dict of labels, or a workload's `spec.selector`."""
    advice = 'must select labels, such as "app=web,tier!=db" or {"app": "web"}'
    try:
        text = _selector_text(selector)
        labels.parse(text or "")  # only to check the syntax
    except BadRequest as error:
        raise invalid("selector", selector, f"{advice}: {error.message}") from None
    if text is None or _KIND_AND_NAME.fullmatch(text):
        raise invalid("selector", selector, advice)
    if _FIELD_SELECTOR.search(text):
        fields = f'pyb.kubectl("get", kind, "--field-selector={text}")'
        raise invalid("selector", selector, f"{advice}; for fields, use {fields}")
    return text


def _selector_text(selector: object) -> str | None:
    """Return a selector of any supported type as text, or None for an unsupported one."""
    if selector is None or isinstance(selector, str):
        return selector or ""
    if isinstance(selector, Mapping) and selector.keys() - {"matchLabels", "matchExpressions"}:
        # A plain dict of labels. A comma in it would become a second requirement.
        if all(_is_word(value) and "," not in f"{key}{value}" for key, value in selector.items()):
            return str(labels.from_map(selector))
    elif isinstance(selector, Mapping | LabelSelector):
        with suppress(TypeError, AttributeError):  # its fields have other types
            return str(labels.from_label_selector(selector))
    return None


def _is_word(value: object) -> bool:
    """Return whether a value is a `Word`: a string, a number or a path."""
    return isinstance(value, str | int | float | os.PathLike) and not isinstance(value, bool)


def words_of(method: str, arguments: Sequence[Word], stdin: object) -> list[str]:
    """Return a command's arguments as strings. `method` is the caller's name, for errors.

    Raises ValueError also if `stdin` is not text.
    """
    if not isinstance(stdin, str | None):
        raise invalid("stdin", stdin, "must be text, such as path.read_text() or json.dumps(obj)")
    for argument in arguments:
        if not _is_word(argument):
            advice = "each argument must be a string, a number or a path; unpack a list with *"
            raise invalid(method, argument, advice)
    texts = [
        os.fspath(argument) if isinstance(argument, os.PathLike) else str(argument)
        for argument in arguments
    ]
    if texts and re.match(r"\w[\w.-]*\s", texts[0]):  # as in kubectl("get pods")
        split = texts[0].split()
        with suppress(ValueError):  # an unclosed quote
            split = shlex.split(texts[0])
        example = ", ".join(map(repr, split))
        raise invalid(method, texts[0], f"pass each word as an argument: {example}")
    return texts


def command_of(arguments: Sequence[Word], stdin: object) -> list[str]:
    """Return the command of `exec`, which may follow `--`."""
    if arguments[:1] == ("--",):
        arguments = arguments[1:]
    command = words_of("exec", arguments, stdin)
    if not command or command[0].startswith("-"):
        advice = 'must start with a program, as in exec("web", "ls", "-l", container="main")'
        raise invalid("exec", command, advice)
    return command


def seconds(timeout: object) -> float:
    """Return a timeout that is given in seconds or as a duration."""
    if isinstance(timeout, int | float):
        return timeout
    try:
        return durations.parse(str(timeout)) / 1e9  # from nanoseconds
    except ValueError:
        raise invalid("timeout_s", timeout, 'must be a number or a duration: 90, "2m"') from None


def patch_of(patch: Any) -> Any:
    """Return a patch, which may be JSON or YAML text."""
    advice = 'must be a dict such as {"spec": {"replicas": 2}}, a list, or the JSON text of one'
    try:
        tree = yaml_text.parse(patch) if isinstance(patch, str) else patch
    except ValueError as error:
        raise invalid("patch", patch, f"{advice}: {error}") from None
    if not isinstance(tree, dict | list):
        raise invalid("patch", patch, advice)
    return tree


def manifest_of(manifest: Any) -> Manifest:
    """Return an argument of `apply`; one line of JSON becomes text instead of a path."""
    is_text = isinstance(manifest, str)
    if is_text and manifest.startswith("{"):
        return f"{manifest}\n"  # only a string with a line break counts as text
    is_flag_or_url = is_text and re.fullmatch(r"(-|https?://).*", manifest)
    if is_flag_or_url or not isinstance(manifest, Mapping | msgspec.Struct | str | os.PathLike):
        advice = (
            'must be a path, YAML text or a dict, as in apply("web.yaml", *others); for flags and'
            ' URLs, use pyb.kubectl("apply", ...)'
        )
        raise invalid("apply", manifest, advice)
    return manifest


def with_usage[C: type](cls: C) -> C:
    """Make a class's public methods show their parameters when a call does not fit them."""
    for name, method in vars(cls).items():
        if inspect.isfunction(method) and not name.startswith("_"):
            setattr(cls, name, _with_usage(name, method))
    return cls


def _with_usage(name: str, method: Callable[..., Any]) -> Callable[..., Any]:
    def call(*args: Any, **kwargs: Any) -> Any:
        __tracebackhide__ = True
        signature = inspect.signature(method)
        try:
            signature.bind(*args, **kwargs)
        except TypeError as error:
            _self, *parameters = signature.parameters.values()
            bare = [parameter.replace(annotation=parameter.empty) for parameter in parameters]
            # A caller who passed `namespace=` is shown how to reach another namespace.
            owner = "pyb.cluster.in_namespace(name)." if "namespace" in kwargs else ""
            usage = f"{owner}{name}{inspect.Signature(bare)}"
            raise TypeError(f"{name}: {error}; use {usage}") from None
        return method(*args, **kwargs)

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        __tracebackhide__ = True
        return await call(*args, **kwargs)

    return wraps(method)(call_async if inspect.iscoroutinefunction(method) else call)
