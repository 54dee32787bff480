"""A Dockerfile stage's variables and image configuration, from one instruction to the next.

Pure.

A build begins with the global settings, which have only the variables of the ARG instructions
before the first FROM. For `FROM image`, `for_image` turns the global settings into the base
image's. `for_new_stage` then turns the base's settings into the stage's first settings, and `apply`
returns the settings after each instruction.

Source: Dockerfile reference.
"""

from collections.abc import Mapping
from dataclasses import field, replace
from typing import Any, Self

from pybernetes.formats.go_json import fields
from pybernetes.primitives.dataclass import dataclass

from ...core.configuration import configuration
from ...spec import STANDARD_PATH
from .image_config import (
    ImageConfig,
    config_changes,
    expand_assignments,
    format_env,
    inherit_config,
)
from .instructions import Instruction


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The state of a stage, apart from its files."""

    build_args: Mapping[str, str]
    """The values of --build-arg. A stage sees one only after an ARG with its name."""
    global_args: Mapping[str, str] = field(default_factory=dict)
    """The variables from before the first stage, which likewise need an ARG."""
    env: Mapping[str, str] = field(default_factory=dict)
    """The variables of ENV and ARG."""
    config: ImageConfig = field(default_factory=dict)
    """The `config` object of the image's JSON document, such as `{"User": "app"}`."""
    author: str = ""
    has_own_command: bool = False
    """Whether this stage has had a CMD instruction."""

    @property
    def user(self) -> str:
        return str(self.config.get("User", ""))

    @property
    def working_dir(self) -> str:
        return str(self.config.get("WorkingDir", "/"))

    @property
    def triggers(self) -> list[str]:
        """The instructions that ONBUILD has saved for a stage that starts from this one."""
        return list(self.config.get("OnBuild", []))

    def for_image(self, document: Any) -> Self:
        """Return the settings of a base image, from its JSON document. Raises ValueError.

        Call this on the global settings: their `env` becomes the result's `global_args`.
        """
        config = inherit_config(document)
        env = dict(configuration(document).env)
        env.setdefault("PATH", STANDARD_PATH)
        config["Env"] = format_env(env)
        author = fields(document).get("author") or ""
        return replace(self, config=config, env=env, global_args=self.env, author=author)

    def for_new_stage(self) -> Self:
        """Return the first settings of a stage whose base has these settings."""
        return replace(self._with_config({"OnBuild": None}), has_own_command=False)

    def apply(self, instruction: Instruction) -> Self:
        """Return the settings after an instruction. Raises ValueError."""
        settings = self._with_config(config_changes(instruction, self.config, self.env))
        match instruction.name:
            case "ARG":
                return replace(settings, env=self._env_with_args(instruction))
            case "CMD":
                return replace(settings, has_own_command=True)
            case "ENTRYPOINT" if not self.has_own_command:
                # The base's command was meant for the base's entrypoint.
                return settings._with_config({"Cmd": None})
            case "ENV":
                variables = expand_assignments(instruction, self.env)
                return replace(settings, env={**self.env, **variables})
            case "MAINTAINER":
                return replace(settings, author=instruction.arguments)
        return settings

    def with_labels(self, labels: Mapping[str, str]) -> Self:
        """Return the settings with the labels of --label, which override those of LABEL."""
        if not labels:
            return self
        return self._with_config({"Labels": {**self.config.get("Labels", {}), **labels}})

    def _with_config(self, changes: Mapping[str, Any]) -> Self:
        """Return the settings with other fields in the configuration; None removes a field."""
        merged = {**self.config, **changes}
        config = {key: value for key, value in merged.items() if value is not None}
        return replace(self, config=config)

    def _env_with_args(self, instruction: Instruction) -> dict[str, str]:
        """Return `env` with the variables that an ARG instruction declares."""
        env = dict(self.env)
        for word in instruction.words():
            name, has_default, default = word.partition("=")
            if not name:
                raise ValueError("ARG needs a name")
            if name in self.build_args:
                env[name] = self.build_args[name]
            elif has_default:
                env[name] = instruction.expand(default, env)
            elif name in self.global_args:
                env[name] = self.global_args[name]
        return env
