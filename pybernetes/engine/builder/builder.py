"""Builds the stages of a Dockerfile that its target needs, one instruction after the other."""

import json
import os
import platform
import subprocess
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from pybernetes.formats.go_json import fields, unmarshal
from pybernetes.formats.platforms import normalise
from pybernetes.primitives.dataclass import dataclass

from ..client import Engine
from ..core import manifests
from ..core.manifests import ImageError
from ..images import layers
from ..images.store import EMPTY_LAYER, StoredImage, UnpackingStore
from ..spec import Mode, StartError
from .bases import Bases, Sources
from .cache import Cache
from .core.dockerfile import Dockerfile
from .core.errors import BuildError
from .core.instructions import Instruction, parse_instructions
from .core.patterns import IgnoreRules, clean_path, has_wildcard
from .core.settings import Settings
from .core.steps import Copy, Run, parse_step
from .core.words import expand
from .files import of_context
from .layering import Files, Layering, Record
from .running import Runner

PROXIES = [
    case(f"{each}_proxy")
    for each in ("http", "https", "ftp", "all", "no")
    for case in (str.lower, str.upper)
]
"""The variables that RUN gets without ARG, and that are in no cache key."""
ARCHITECTURE, VARIANT = normalise(platform.machine())
PLATFORM = f"linux/{ARCHITECTURE}/{VARIANT}".rstrip("/")
TITLE_CHARACTERS_MAX = 160
EPOCH = "1970-01-01T00:00:00Z"
SLOW_S = 1.0
"""A step that takes longer reports its duration."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """What to build."""

    dockerfile: Dockerfile
    context: Path
    ignored: IgnoreRules
    hidden: tuple[Path, ...] = ()
    """Directories that are no part of the context, like the store."""
    target: str = ""
    arguments: Mapping[str, str]
    secrets: Mapping[str, bytes]
    uses_cache: bool = True


@dataclass(frozen=True, slots=True)
class Built:
    """A stage after some of its instructions."""

    settings: Settings
    files: Files = Files()
    history: tuple[Mapping[str, Any], ...] = ()


@asynccontextmanager
async def build(
    request: Request,
    sources: Sources,
    store: UnpackingStore,
    mode: Mode,
    report: Callable[[str], None],
) -> AsyncIterator[StoredImage]:
    """Yield the image, whose layers are locked during the block. Raises BuildError."""

    def say(line: str) -> None:
        report(f"  {line}")

    proxies = {k: v for k, v in {**os.environ, **request.arguments}.items() if k in PROXIES}
    cache = Cache(store.layers)
    hidden = (cache.layers.path, *request.hidden)
    with ExitStack() as locks:
        await layers.ensure_empty(store, locks)
        engine = Engine(cache.path, stderr=subprocess.DEVNULL)  # its one warning is for pods
        try:
            runner = Runner(
                engine=engine,
                mode=mode,
                cache=cache,
                store=store,
                secrets=request.secrets,
                proxies=proxies,
                say=say,
            )
            layering = Layering(
                cache=cache,
                store=store,
                context=partial(of_context, request.context, request.ignored, hidden),
                runner=runner,
                locks=locks,
                uses_cache=request.uses_cache,
                say=say,
            )
            builder = _Builder(request, Bases(sources, store, locks, say), layering, report)
            built = await builder.target()
        finally:
            await engine.close()
        yield _image_of(built)


class _Builder:
    def __init__(
        self, request: Request, bases: Bases, layering: Layering, report: Callable[[str], None]
    ) -> None:
        self._request, self._bases, self._layering, self._report = request, bases, layering, report
        self._stages = request.dockerfile.stages
        self._names = [each.name for each in self._stages]
        self._built: dict[int | str, Built] = {}
        """Stages by their index, and images by their name."""
        self._outer = Settings(build_args=request.arguments)
        self._declared = {*PROXIES}

    async def target(self) -> Built:
        name, given = self._request.target.lower(), self._request.arguments
        if name and name not in self._names:
            known = ", ".join(filter(None, self._names)) or "none"
            raise BuildError(f"there is no stage {name}; the Dockerfile names {known}")
        index = self._names.index(name) if name else len(self._names) - 1
        parts = {"PLATFORM": PLATFORM, "OS": "linux", "ARCH": ARCHITECTURE, "VARIANT": VARIANT}
        env = {side + key: value for side in ("BUILD", "TARGET") for key, value in parts.items()}
        env["TARGETSTAGE"] = self._names[index] or "default"
        self._outer = replace(self._outer, env={k: given.get(k, v) for k, v in env.items()})
        for each in self._request.dockerfile.global_args:
            with _failing_at(each):
                self._outer = self._outer.apply(each)
        if "error=true" in self._request.dockerfile.directives.get("check", ""):
            self._report("warning: Docker's build checks are not run, despite `check=error=true`")
        built = await self._stage(index)
        for unused in sorted(given.keys() - self._declared - self._outer.env.keys()):
            self._report(f"warning: no ARG instruction has used --build-arg {unused}")
        return built

    async def _stage(self, index: int) -> Built:
        """Check all instructions, then build the stages that they name, then perform them."""
        if index in self._built:
            return self._built[index]
        start, *rest = self._stages[index].instructions
        with _failing_at(start):
            base = await self._base(index, start)
        settings = base.settings.for_new_stage()
        triggers = base.settings.triggers
        try:
            triggered = [y for x in triggers for y in parse_instructions(x.split("\n"))]
        except BuildError as error:
            raise BuildError(f"ONBUILD of the base: {error}", start.line) from error
        plan, files, history = [], base.files, [*base.history]
        context = self._layering.context()
        for each in (*(replace(x, line=start.line) for x in triggered), *rest):
            with _failing_at(each):
                settings = settings.apply(each)
                plan.append((each, step := parse_step(each, settings), dict[str, Files]()))
                self._declared |= settings.env.keys() if each.name == "ARG" else set()
                for source in step.sources if isinstance(step, Copy) and not step.origin else ():
                    if not has_wildcard(source):
                        context.require(clean_path(source))
        for each, step, origins in plan:
            with _failing_at(each):
                users = step.mounts if isinstance(step, Run) else [step] if step else []
                origins |= {
                    x.origin: await self._origin(index, x.origin) for x in users if x.origin
                }
        for each, step, origins in plan:
            self._announce(index, each.line, each.text)
            with _failing_at(each):
                record = await self._perform(step, files, origins) if step else None
                files = files.with_layer(record) if record else files
            history.append(_entry(each, record))
        self._built[index] = Built(settings, files, tuple(history))
        return self._built[index]

    async def _base(self, index: int, start: Instruction) -> Built:
        name = expand(start.arguments.split()[0], self._outer.env, start.escape)
        _check_platform(expand(start.flag("platform"), self._outer.env, start.escape))
        is_stage = bool(name) and name.lower() in self._names[:index]
        stage = await self._stage(self._names.index(name.lower())) if is_stage else None
        self._announce(index, start.line, f"FROM {name}")
        return stage or await self._image(name)

    async def _image(self, name: str) -> Built:
        if name == "scratch":
            return Built(self._outer.for_image({"config": {"WorkingDir": "/"}}))
        if name not in self._built:
            image = await self._bases.find(name)
            names = tuple(each for each in image.layers if each != EMPTY_LAYER)
            files = Files(names, manifests.diff_ids(image.document, len(names)), image.size_bytes)
            listed = unmarshal(fields(image.document).get("history"), [{str: object}])
            history = listed or [{}] * len(names)
            self._built[name] = Built(self._outer.for_image(image.document), files, tuple(history))
        return self._built[name]

    async def _origin(self, index: int, name: str) -> Files:
        """Return the files that --from names in a stage."""
        if not (name.isdecimal() or name.lower() in self._names):
            return (await self._image(name)).files
        if (other := int(name) if name.isdecimal() else self._names.index(name.lower())) >= index:
            raise ValueError(f"--from={name} must name an earlier stage")
        return (await self._stage(other)).files

    async def _perform(
        self, step: Copy | Run, below: Files, origins: Mapping[str, Files]
    ) -> Record | None:
        started_s = time.monotonic()
        if isinstance(step, Copy):
            record = await self._layering.copy(step, below, origins)
        else:
            record = await self._layering.run(step, below, origins)
        if (duration_s := time.monotonic() - started_s) >= SLOW_S:
            self._report(f"  done in {duration_s:.1f} s")
        return record

    def _announce(self, index: int, line: int, text: str) -> None:
        stage = f"{self._names[index] or f'stage {index}'}, " if len(self._stages) > 1 else ""
        cut = "..." if len(text := " ".join(text.split())) > TITLE_CHARACTERS_MAX else ""
        self._report(f"[{stage}line {line}] {text[:TITLE_CHARACTERS_MAX]}{cut}")


@contextmanager
def _failing_at(instruction: Instruction) -> Iterator[None]:
    try:
        yield
    except (ValueError, ImageError, StartError, OSError) as error:
        reason = str(error)
        if isinstance(error, OSError) and error.strerror:
            reason = f"{error.filename}: {error.strerror}" if error.filename else error.strerror
        raise BuildError(f"{instruction.name}: {reason}", instruction.line) from error


def _check_platform(text: str) -> None:
    system, architecture, variant = [*text.lower().split("/"), "", ""][:3]
    ours = normalise(architecture or ARCHITECTURE, variant)[0] == ARCHITECTURE
    if text and not ((system == "linux" and ours) or normalise(text)[0] == ARCHITECTURE):
        raise ValueError(f"--platform={text} is not supported; this machine is {PLATFORM}")


def _entry(instruction: Instruction, record: Record | None) -> dict[str, Any]:
    """Return an item of the image's history."""
    rest = {"created": record["created"]} if record else {"empty_layer": True}
    return {"created_by": instruction.text, **rest}


def _image_of(built: Built) -> StoredImage:
    history, created = [], EPOCH
    for each in built.history:  # only new layers change the time, and so the ID
        history.append({**each, "created": (created := each.get("created") or created)})
    optional = {"variant": VARIANT, "author": built.settings.author}
    document = {
        "architecture": ARCHITECTURE,
        "os": "linux",
        "created": created,
        **{key: value for key, value in optional.items() if value},
        "config": built.settings.config,
        "rootfs": {"type": "layers", "diff_ids": [*built.files.diff_ids]},
        "history": history,
    }
    return StoredImage(
        id=manifests.digest_of(json.dumps(document).encode()),
        layers=built.files.names or (EMPTY_LAYER,),
        size_bytes=built.files.size_bytes,
        document=document,
    )
