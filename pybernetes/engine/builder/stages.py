"""Builds the stages of a Dockerfile that its target needs, each once and one after the other.

A stage is built in four passes, so that a mistake is reported before a slow step runs, and so that
the output of its steps stays together:

1. Refuse the flags that are not supported, and get its base, which may be an earlier stage.
2. Plan: substitute the variables of all instructions, and check that the context has their files.
3. Get the stages and images that its steps name with --from.
4. Perform the steps.
"""

import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from pybernetes.primitives.dataclass import dataclass

from ..core.manifests import ImageError
from ..images.file_trees import FileTree
from ..spec import StartError
from . import selection
from .bases import BaseImages
from .cache import CachedStep
from .core.errors import BuildError
from .core.flags import check_supported
from .core.instructions import Instruction, parse_instructions
from .core.patterns import clean_path, has_wildcard
from .core.settings import Settings
from .core.steps import Copy, Step, parse_step
from .layering import RootFs, ensure_layer
from .platforms import PLATFORM_ARGS, check_platform
from .running import PROXY_VARIABLES
from .stage_image import StageImage
from .workspace import Request, Workspace

SLOW_STEP_S = 1.0
"""A step that takes longer reports its duration."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _PlannedInstruction:
    instruction: Instruction
    settings: Settings
    """The stage's settings after the instruction."""
    step: Step | None
    """None if the instruction changes no files."""


async def build_target(workspace: Workspace, bases: BaseImages) -> StageImage:
    """Build the stage that the request names. Raises BuildError."""
    request = workspace.request
    target_index = _target_index(request)
    stages = _StageBuilder(workspace, bases, _global_settings(request, target_index))
    if "error=true" in request.dockerfile.directives.get("check", ""):
        workspace.progress.warn("Docker's build checks are not run, despite `check=error=true`")
    image = await stages.build(target_index)
    for name in sorted(request.build_args.keys() - stages.declared_variables):
        workspace.progress.warn(f"no ARG instruction has used --build-arg {name}")
    return replace(image, settings=image.settings.with_labels(request.labels))


def _target_index(request: Request) -> int:
    names = [stage.name for stage in request.dockerfile.stages]
    target = request.target.lower()
    if not target:
        return len(names) - 1
    if target not in names:
        known = ", ".join(name for name in names if name) or "none"
        raise BuildError(f"there is no stage {target}; the Dockerfile names {known}")
    return names.index(target)


def _global_settings(request: Request, target_index: int) -> Settings:
    """Return the settings before the first FROM."""
    target = request.dockerfile.stages[target_index]
    predefined = {**PLATFORM_ARGS, "TARGETSTAGE": target.name or "default"}
    env = {name: request.build_args.get(name, default) for name, default in predefined.items()}
    settings = Settings(build_args=request.build_args, env=env)
    for instruction in request.dockerfile.global_args:
        with _errors_attributed_to(instruction):
            settings = settings.apply(instruction)
    return settings


class _StageBuilder:
    """The stages of one build, which are known by their index."""

    def __init__(self, workspace: Workspace, bases: BaseImages, global_settings: Settings) -> None:
        self._workspace = workspace
        self._bases = bases
        self._global_settings = global_settings
        self._stages = workspace.request.dockerfile.stages
        self._index_by_name = {
            stage.name: index for index, stage in enumerate(self._stages) if stage.name
        }
        self._built_stages: dict[int, StageImage] = {}
        self._images_by_name = {"scratch": StageImage.scratch(global_settings)}
        self.declared_variables = {*PROXY_VARIABLES, *global_settings.env}
        """The variables that are predefined or declared so far. Any other --build-arg is unused."""

    async def build(self, stage_index: int) -> StageImage:
        """Return the image of a stage, and build it first unless that has been done."""
        if stage_index in self._built_stages:
            return self._built_stages[stage_index]
        from_instruction, *own_instructions = self._stages[stage_index].instructions
        _check_flags(own_instructions)
        with _errors_attributed_to(from_instruction):
            base = await self._get_base(stage_index, from_instruction)
        image = replace(base, settings=base.settings.for_new_stage())

        triggers = _parse_triggers(base.settings, from_instruction.line)
        _check_flags(triggers)
        plan = self._plan([*triggers, *own_instructions], image.settings)

        all_origins = [await self._get_origins(stage_index, planned) for planned in plan]

        for planned, origins in zip(plan, all_origins, strict=True):
            instruction = planned.instruction
            self._announce(stage_index, instruction.line, instruction.text)
            with _errors_attributed_to(instruction):
                layer = await self._perform(planned.step, image.rootfs, origins)
                image = image.after(instruction, planned.settings, layer)
        self._built_stages[stage_index] = image
        return image

    async def _get_base(self, stage_index: int, instruction: Instruction) -> StageImage:
        """Return the earlier stage or the image in a stage's FROM."""
        env = self._global_settings.env
        name = instruction.expand(instruction.arguments.split()[0], env)
        check_platform(instruction.expand(instruction.flag("platform"), env))
        base_index = self._index_by_name.get(name.lower())
        earlier_stage = None
        # Only an earlier stage can be the base: `FROM node AS node` means an image.
        if base_index is not None and base_index < stage_index:
            earlier_stage = await self.build(base_index)
        # FROM is announced after the output of an earlier stage, but before that of an image pull.
        self._announce(stage_index, instruction.line, f"FROM {name}")
        return earlier_stage or await self._get_image(name)

    async def _get_image(self, name: str) -> StageImage:
        if name not in self._images_by_name:
            stored = await self._bases.acquire(name)
            self._images_by_name[name] = StageImage.from_stored(stored, self._global_settings)
        return self._images_by_name[name]

    def _plan(
        self, instructions: list[Instruction], settings: Settings
    ) -> list[_PlannedInstruction]:
        context = self._workspace.read_context()
        plan = []
        for instruction in instructions:
            with _errors_attributed_to(instruction):
                settings = settings.apply(instruction)
                step = parse_step(instruction, settings)
                if isinstance(step, Copy) and not step.origin:  # it copies from the build context
                    _require_sources(step, context)
            if instruction.name == "ARG":
                self.declared_variables.update(settings.env)
            plan.append(_PlannedInstruction(instruction=instruction, settings=settings, step=step))
        return plan

    async def _get_origins(
        self, stage_index: int, planned: _PlannedInstruction
    ) -> dict[str, RootFs]:
        if planned.step is None:
            return {}
        with _errors_attributed_to(planned.instruction):
            return {
                name: await self._get_origin(stage_index, name) for name in planned.step.origins
            }

    async def _get_origin(self, stage_index: int, name: str) -> RootFs:
        """Return the layers for `--from=NAME`: a stage's number or name, or an image."""
        origin_index = int(name) if name.isdecimal() else self._index_by_name.get(name.lower())
        if origin_index is None:
            origin = await self._get_image(name)
        elif origin_index < stage_index:
            origin = await self.build(origin_index)
        else:
            raise ValueError(f"--from={name} must name an earlier stage")
        return origin.rootfs

    async def _perform(
        self, step: Step | None, below: RootFs, origins: Mapping[str, RootFs]
    ) -> CachedStep | None:
        """Return the layer that a step adds on top of `below`, or None if it adds none."""
        if step is None:
            return None
        started_s = time.monotonic()
        layer = await ensure_layer(self._workspace, step, below=below, origins=origins)
        duration_s = time.monotonic() - started_s
        if duration_s >= SLOW_STEP_S:
            self._workspace.progress.show(f"done in {duration_s:.1f} s")
        return layer

    def _announce(self, stage_index: int, line: int, text: str) -> None:
        label = ""
        if len(self._stages) > 1:
            label = self._stages[stage_index].name or f"stage {stage_index}"
        self._workspace.progress.announce(text, line=line, stage=label)


def _parse_triggers(base: Settings, from_line: int) -> list[Instruction]:
    """Return the ONBUILD instructions of a base, as if they stood on the line of FROM."""
    triggers: list[Instruction] = []
    try:
        for text in base.triggers:
            triggers.extend(parse_instructions(text.split("\n")))
    except BuildError as error:
        raise BuildError(f"ONBUILD of the base: {error}", from_line) from error
    return [replace(trigger, line=from_line) for trigger in triggers]


def _check_flags(instructions: list[Instruction]) -> None:
    for instruction in instructions:
        with _errors_attributed_to(instruction):
            check_supported(instruction.flags)


def _require_sources(step: Copy, context: FileTree) -> None:
    for source in step.sources:
        if not has_wildcard(source):
            selection.require(context, clean_path(source))


@contextmanager
def _errors_attributed_to(instruction: Instruction) -> Iterator[None]:
    """Turn the errors of an instruction into a BuildError with its name and line."""
    try:
        yield
    except (ValueError, ImageError, StartError, OSError) as error:
        raise BuildError(f"{instruction.name}: {_reason_of(error)}", instruction.line) from error


def _reason_of(error: Exception) -> str:
    if not (isinstance(error, OSError) and error.strerror):
        return str(error)
    return f"{error.filename}: {error.strerror}" if error.filename else error.strerror
