"""A stage's variables and image configuration, and how each instruction changes them. Pure.

Source: Dockerfile reference; OCI image specification, config.md.
"""

import posixpath
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, Final, Self

from pybernetes.formats.go_json import fields, unmarshal
from pybernetes.machinery import durations
from pybernetes.primitives.dataclass import dataclass

from ...core.configuration import configuration
from ...spec import STANDARD_PATH
from .dockerfile import Instruction, exec_form
from .patterns import clean
from .steps import Copy, Run, command_of, copy_of, mount_of
from .words import expand

INHERITED: Final = {
    "ArgsEscaped": bool,
    **{key: [str] for key in ("Cmd", "Entrypoint", "Env", "OnBuild", "Shell")},
    **{key: {str: object} for key in ("ExposedPorts", "Healthcheck", "Labels", "Volumes")},
    **dict.fromkeys(("StopSignal", "User", "WorkingDir"), str),
}
"""What an image inherits of its base's configuration."""
PORTS = re.compile(r"(?:.*:)?(\d{1,5})(?:-(\d{1,5}))?(?:/(tcp|udp|sctp|))?")
PORT_MAX = 65535
SIGNAL = re.compile(
    r"[1-9]\d*|(SIG)?(ABRT|ALRM|BUS|CH?LD|CONT|FPE|HUP|ILL|INT|IOT?|KILL|PIPE|POLL|PROF|PWR|QUIT"
    r"|SEGV|STKFLT|STOP|SYS|TERM|TRAP|TSTP|TTIN|TTOU|URG|USR[12]|VTALRM|WINCH|XCPU|XFSZ"
    r"|RTMIN(\+\d+)?|RTMAX(-\d+)?)"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The state of a stage, apart from its files."""

    config: Mapping[str, Any]
    env: Mapping[str, str]
    """The variables of ENV and ARG."""
    given: Mapping[str, str]
    """The values of --build-arg."""
    outer: Mapping[str, str]
    """The arguments that are declared before the first stage."""
    author: str = ""
    has_own_command: bool = False

    def on_image(self, document: Any) -> Self:
        """Start a stage from an image config; `self` is the state before the first stage."""
        inherited = unmarshal(fields(document).get("config"), INHERITED, folds_case=True)
        config = {key: value for key, value in inherited.items() if value}
        env = {**configuration(document).env}
        env.setdefault("PATH", STANDARD_PATH)
        config["Env"], author = _format(env), fields(document).get("author") or ""
        return replace(self, config=config, env=env, outer=self.env, author=author)

    def on_stage(self) -> tuple[Self, list[str]]:
        """Start a stage from this one; return it, and the instructions of ONBUILD."""
        config = {key: value for key, value in self.config.items() if key != "OnBuild"}
        return replace(self, config=config, has_own_command=False), self.config.get("OnBuild", [])

    def step(self, instruction: Instruction) -> Copy | Run | None:
        """Return what an instruction does to the files, after `apply`. Raises ValueError."""
        user, directory = self.config.get("User", ""), self.config.get("WorkingDir", "/")
        if instruction.name in ("ADD", "COPY"):
            return copy_of(instruction, self.env, directory)
        if instruction.name == "WORKDIR":
            return Copy(destination=f"{clean(directory)}/", owner=user)
        if instruction.name != "RUN":
            return None
        command, script = command_of(instruction)
        if not (argv := self._argv(command) if not instruction.heredocs else self._shell(command)):
            raise ValueError("RUN needs a command")
        mounts = (
            mount_of(each, lambda word: expand(word, self.env, instruction.escape), directory)
            for each in instruction.flags.get("mount", ())
        )
        return Run(
            argv=tuple(argv),
            env=self.env,
            user=user,
            working_dir=clean(directory) or "/",
            mounts=tuple(mounts),
            script=script,
        )

    def apply(self, instruction: Instruction) -> Self:
        """Return the settings after an instruction. Raises ValueError."""
        env, changes = {**self.env}, self._changes(instruction)
        if instruction.name == "ENV":
            env |= (new := dict(self._pairs(instruction)))
            changes = {"Env": _format({**configuration({"config": self.config}).env, **new})}
        for word in instruction.words() if instruction.name == "ARG" else ():
            name, has_default, default = word.partition("=")
            if not name:
                raise ValueError("ARG needs a name")
            if name in self.given:
                env[name] = self.given[name]
            elif has_default:
                env[name] = expand(default, env, instruction.escape)
            elif name in self.outer:
                env[name] = self.outer[name]
        return replace(
            self,
            config={k: v for k, v in {**self.config, **changes}.items() if v is not None},
            env=env,
            author=instruction.rest if instruction.name == "MAINTAINER" else self.author,
            has_own_command=self.has_own_command or instruction.name == "CMD",
        )

    def _changes(self, instruction: Instruction) -> dict[str, Any]:
        """Return the keys of the configuration that an instruction sets; None removes one."""
        rest, old = instruction.rest, self.config.get

        def value(word: str) -> str:
            return expand(word, self.env, instruction.escape)

        match instruction.name:
            case "CMD":
                return {"Cmd": self._argv(rest) or None, "ArgsEscaped": True}
            case "ENTRYPOINT":
                command = old("Cmd") if self.has_own_command else None
                return {"Entrypoint": self._argv(rest) or None, "Cmd": command}
            case "EXPOSE":
                ports = [x for word in rest.split() for y in value(word).split() for x in _ports(y)]
                return {"ExposedPorts": {**old("ExposedPorts", {}), **{x: {} for x in ports}}}
            case "HEALTHCHECK":
                return {"Healthcheck": _health_check(instruction)}
            case "LABEL":
                return {"Labels": {**old("Labels", {}), **dict(self._pairs(instruction))}}
            case "ONBUILD":
                text = rest + "".join(f"\n{x.text}{x.name}" for x in instruction.heredocs)
                return {"OnBuild": [*old("OnBuild", ()), text]}
            case "SHELL":
                if not (shell := exec_form(rest)):
                    raise ValueError('SHELL needs a JSON array, such as ["bash", "-c"]')
                return {"Shell": shell}
            case "STOPSIGNAL":
                if not SIGNAL.fullmatch(value(rest).upper()):
                    raise ValueError(f"{value(rest)} is not a signal")
                return {"StopSignal": value(rest)}
            case "USER":
                return {"User": value(rest) or None}
            case "VOLUME":
                words = rest.split() if (array := exec_form(rest)) is None else array
                if not (words and all(paths := [value(x.strip()) for x in words])):
                    raise ValueError("the path of a VOLUME cannot be empty")
                return {"Volumes": {**old("Volumes", {}), **{each: {} for each in paths}}}
            case "WORKDIR":
                if not (path := value(rest) or old("WorkingDir", "/")).startswith("/"):
                    path = clean(posixpath.join(old("WorkingDir", "/"), path)) or "/"
                return {"WorkingDir": path}
        return {}

    def _pairs(self, instruction: Instruction) -> Iterator[tuple[str, str]]:
        """Yield the names and values of ENV or LABEL."""
        for pair in instruction.pairs():
            name, value = (expand(each, self.env, instruction.escape) for each in pair)
            yield name, value

    def _argv(self, text: str) -> list[str]:
        return self._shell(text) if (words := exec_form(text)) is None else words

    def _shell(self, command: str) -> list[str]:
        return [*self.config.get("Shell", ("/bin/sh", "-c")), command]


def _format(env: Mapping[str, str]) -> list[str]:
    return [f"{name}={value}" for name, value in env.items()]


def _ports(word: str) -> list[str]:
    match = PORTS.fullmatch(word.lower())
    if not (match and (first := int(match[1])) <= (last := int(match[2] or first)) <= PORT_MAX):
        raise ValueError(f"{word} is not a port, such as 80, 53/udp or 8000-8010")
    return [f"{port}/{match[3] or 'tcp'}" for port in range(first, last + 1)]


def _health_check(instruction: Instruction) -> dict[str, Any]:
    check: dict[str, Any] = {"Test": instruction.health_test()}
    if check["Test"] == ["NONE"]:
        return check
    for flag, (text,) in instruction.flags.items():
        try:
            number = int(text) if flag == "retries" else durations.parse(text)
        except ValueError:
            number = -1
        if number < 0 or (flag != "retries" and 0 < number < durations.parse("1ms")):
            raise ValueError(f"--{flag}={text} is invalid")
        if number:
            check[flag.title().replace("-", "")] = number
    return check
