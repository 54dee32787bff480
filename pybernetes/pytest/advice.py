"""Rewrites the `pybernetes` commands that a message advises, for a cluster that pytest has created.

Such a cluster is deleted before anyone reads the message. What a user can change is the test: its
marker, or its calls of `pyb`. Services and `why` write commands, as `cluster/hints.py` describes.
"""

import re
from typing import Final

_SELECTED: Final = r"(?: --(?:data-dir|name) (?:'[^']*'|\S+))?"
"""The flag that `hints.for_cluster` may have added to a command."""
_FLAG: Final = r" --(?P<name>[a-z-]+)(?: (?P<value>[\w.]*\w))?"
_IMAGE: Final = r"(?P<image>[\w./:@-]*\w)"
_UP: Final = re.compile(
    r"(?:This restarts the cluster and all pods: |run )?`?"
    rf"(?:docker login && )?(?:pybernetes down{_SELECTED} && )?"
    rf"pybernetes up{_SELECTED}(?P<flags>(?:{_FLAG})+)`?"
)
_MOUNT: Final = re.compile(
    rf"This restarts the cluster and all pods: pybernetes down{_SELECTED} &&"
    rf" pybernetes up{_SELECTED} --mount (?P<path>'[^']*'|\S+)"
)
_LOAD: Final = re.compile(rf"pybernetes load{_SELECTED} {_IMAGE}")
_BUILD: Final = re.compile(rf"pybernetes build{_SELECTED} -t {_IMAGE} \.")

_REMOVE_HOST_SETTINGS: Final = "remove full=False or images= from the test's pybernetes marker"
_ADVICE_BY_FLAG: Final = {
    "images": _REMOVE_HOST_SETTINGS,
    "rootless-network": _REMOVE_HOST_SETTINGS,
    "docker-login": "pull the image with Docker, and call pyb.load(IMAGE) in the test",
}
_MARKER_FLAGS: Final = ("nodes", "node-cpu", "node-memory", "runtime")


def for_test(text: str) -> str:
    """Return a message that advises marker arguments and methods of `pyb`, instead of commands."""
    text = _LOAD.sub(r'pyb.load("\g<image>")', text)
    text = _BUILD.sub(r'pyb.build(".", tag="\g<image>")', text)
    text = _MOUNT.sub(_replace_mount, text)
    return _UP.sub(_replace_up, text)


def _replace_mount(command: re.Match[str]) -> str:
    path = command["path"].strip("'")
    return f"Set mounts=[{path!r}] in the test's pybernetes marker"


def _replace_up(command: re.Match[str]) -> str:
    """Return the change of a test that stands for `pybernetes up`, or else the command itself."""
    values = {flag["name"]: flag["value"] for flag in re.finditer(_FLAG, command["flags"])}
    arguments = [_argument(name, values[name]) for name in _MARKER_FLAGS if name in values]
    if arguments:
        advice = f"set {', '.join(arguments)} in the test's pybernetes marker"
    elif known_flags := values.keys() & _ADVICE_BY_FLAG.keys():
        advice = _ADVICE_BY_FLAG[min(known_flags)]
    else:
        return command[0]
    begins_sentence = command[0].startswith("This")
    return advice[0].upper() + advice[1:] if begins_sentence else advice


def _argument(flag: str, value: str) -> str:
    name = flag.replace("-", "_")
    return f"{name}={value}" if value.isdecimal() else f'{name}="{value}"'
