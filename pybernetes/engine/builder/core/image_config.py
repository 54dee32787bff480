"""The `config` object of an image, and what each instruction sets in it. Pure.

Source: Dockerfile reference; OCI image specification, config.md.
"""

import posixpath
import re
from collections.abc import Mapping
from typing import Any, Final

from pybernetes.formats.go_json import fields, unmarshal
from pybernetes.machinery import durations

from ...core.configuration import configuration
from .instructions import Instruction, parse_assignments, parse_exec_form, parse_health_test
from .patterns import clean_path

ImageConfig = Mapping[str, Any]
"""The `config` object as parsed JSON. The order of its keys affects the image's ID."""

INHERITED_FIELDS: Final = {
    "ArgsEscaped": bool,
    "Cmd": [str],
    "Entrypoint": [str],
    "Env": [str],
    "OnBuild": [str],
    "Shell": [str],
    "ExposedPorts": {str: object},
    "Healthcheck": {str: object},
    "Labels": {str: object},
    "Volumes": {str: object},
    "StopSignal": str,
    "User": str,
    "WorkingDir": str,
}
"""The fields that an image inherits from its base, with their types.

`[str]` stands for a list of strings, and `{str: object}` for a map with any values.
"""
HEALTH_CHECK_FIELDS: Final = {
    "interval": "Interval",
    "retries": "Retries",
    "start-interval": "StartInterval",
    "start-period": "StartPeriod",
    "timeout": "Timeout",
}
"""The field that each flag of HEALTHCHECK sets."""
HEALTH_CHECK_DURATION_NS_MIN = 1_000_000
DEFAULT_SHELL = ("/bin/sh", "-c")
PORT_RANGE = re.compile(
    r"(?:.*:)?"  # the host's address and port, which an image cannot have
    r"(?P<first>\d{1,5})(?:-(?P<last>\d{1,5}))?"
    r"(?:/(?P<protocol>tcp|udp|sctp|))?"
)
PORT_MAX = 65535
SIGNAL = re.compile(
    r"[1-9]\d*|(SIG)?(ABRT|ALRM|BUS|CH?LD|CONT|FPE|HUP|ILL|INT|IOT?|KILL|PIPE|POLL|PROF|PWR|QUIT"
    r"|SEGV|STKFLT|STOP|SYS|TERM|TRAP|TSTP|TTIN|TTOU|URG|USR[12]|VTALRM|WINCH|XCPU|XFSZ"
    r"|RTMIN(\+\d+)?|RTMAX(-\d+)?)"
)


def inherit_config(base_document: Any) -> dict[str, Any]:
    """Return what a stage inherits from the JSON document of its base. Raises ValueError."""
    config = unmarshal(fields(base_document).get("config"), INHERITED_FIELDS, folds_case=True)
    return {key: value for key, value in config.items() if value}


def config_changes(
    instruction: Instruction, config: ImageConfig, env: Mapping[str, str]
) -> dict[str, Any]:
    """Return the fields that an instruction sets; None removes a field. Raises ValueError.

    `env` has the ENV and ARG variables that `$NAME` in the instruction can refer to.
    """
    arguments = instruction.arguments
    match instruction.name:
        case "CMD":
            return {"Cmd": command_argv(config, arguments) or None, "ArgsEscaped": True}
        case "ENTRYPOINT":
            return {"Entrypoint": command_argv(config, arguments) or None}
        case "ENV":
            variables = expand_assignments(instruction, env)
            # Start from the image's own variables, since `env` also contains those of ARG.
            image_env = configuration({"config": config}).env
            return {"Env": format_env({**image_env, **variables})}
        case "EXPOSE":
            ports = _json_set(_parse_ports(instruction, env))
            return {"ExposedPorts": config.get("ExposedPorts", {}) | ports}
        case "HEALTHCHECK":
            return {"Healthcheck": _parse_health_check(instruction)}
        case "LABEL":
            return {"Labels": config.get("Labels", {}) | expand_assignments(instruction, env)}
        case "ONBUILD":
            return {"OnBuild": [*config.get("OnBuild", []), instruction.arguments_with_heredocs()]}
        case "SHELL":
            return {"Shell": _parse_shell(arguments)}
        case "STOPSIGNAL":
            return {"StopSignal": _parse_signal(instruction.expand(arguments, env))}
        case "USER":
            return {"User": instruction.expand(arguments, env) or None}
        case "VOLUME":
            volumes = _json_set(_parse_volumes(instruction, env))
            return {"Volumes": config.get("Volumes", {}) | volumes}
        case "WORKDIR":
            path = instruction.expand(arguments, env)
            return {"WorkingDir": _change_directory(config.get("WorkingDir", "/"), path)}
    return {}


def expand_assignments(instruction: Instruction, env: Mapping[str, str]) -> dict[str, str]:
    """Return what ENV or LABEL sets. No value sees the instruction's other assignments."""
    return {
        instruction.expand(name, env): instruction.expand(value, env)
        for name, value in parse_assignments(instruction)
    }


def format_env(env: Mapping[str, str]) -> list[str]:
    return [f"{name}={value}" for name, value in env.items()]


def command_argv(config: ImageConfig, text: str) -> list[str]:
    """Return the arguments of a command in exec form or in shell form. Raises ValueError."""
    argv = parse_exec_form(text)
    return shell_argv(config, text) if argv is None else argv


def shell_argv(config: ImageConfig, command: str) -> list[str]:
    """Return the arguments that give a command to the image's shell."""
    return [*config.get("Shell", DEFAULT_SHELL), command]


def _json_set(members: list[str]) -> dict[str, object]:
    """Return a set as Go writes it: an object whose values are empty."""
    return {member: {} for member in members}


def _parse_ports(instruction: Instruction, env: Mapping[str, str]) -> list[str]:
    ports = []
    for word in instruction.arguments.split():
        for port_range in instruction.expand(word, env).split():  # a variable may hold several
            ports += _parse_port_range(port_range)
    return ports


def _parse_port_range(text: str) -> list[str]:
    if match := PORT_RANGE.fullmatch(text.lower()):
        first = int(match["first"])
        last = int(match["last"] or first)
        protocol = match["protocol"] or "tcp"
        if first <= last <= PORT_MAX:
            return [f"{port}/{protocol}" for port in range(first, last + 1)]
    raise ValueError(f"{text} is not a port, such as 80, 53/udp or 8000-8010")


def _parse_health_check(instruction: Instruction) -> dict[str, Any]:
    health_check: dict[str, Any] = {"Test": parse_health_test(instruction)}
    if health_check["Test"] == ["NONE"]:
        return health_check
    for flag in instruction.flags:
        number = _parse_health_flag(flag, instruction.flag(flag))
        if number != 0:  # 0 stands for the default
            health_check[HEALTH_CHECK_FIELDS[flag]] = number
    return health_check


def _parse_health_flag(flag: str, text: str) -> int:
    """Return a number of retries, or a duration in nanoseconds."""
    message = f"--{flag}={text} is invalid"
    is_duration = flag != "retries"
    try:
        number = durations.parse(text) if is_duration else int(text)
    except ValueError as error:
        raise ValueError(message) from error
    is_too_short = is_duration and 0 < number < HEALTH_CHECK_DURATION_NS_MIN
    if number < 0 or is_too_short:
        raise ValueError(message)
    return number


def _parse_shell(text: str) -> list[str]:
    shell = parse_exec_form(text)
    if not shell:
        raise ValueError('SHELL needs a JSON array, such as ["bash", "-c"]')
    return shell


def _parse_signal(text: str) -> str:
    if not SIGNAL.fullmatch(text.upper()):
        raise ValueError(f"{text} is not a signal")
    return text


def _parse_volumes(instruction: Instruction, env: Mapping[str, str]) -> list[str]:
    words = parse_exec_form(instruction.arguments)
    if words is None:
        words = instruction.arguments.split()
    paths = [instruction.expand(word.strip(), env) for word in words]
    if not paths or "" in paths:
        raise ValueError("the path of a VOLUME cannot be empty")
    return paths


def _change_directory(working_dir: str, path: str) -> str:
    """Return the directory after WORKDIR. As in BuildKit, only a relative path is normalised."""
    path = path or working_dir
    if path.startswith("/"):
        return path
    return clean_path(posixpath.join(working_dir, path)) or "/"
