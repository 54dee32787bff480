"""One seed: a build and its edits, each compared with BuildKit's build without a cache."""

import os
import re
import shutil
import subprocess
import tempfile
from collections import Counter
from collections.abc import Sequence
from dataclasses import field
from pathlib import Path
from random import Random

from pybernetes.primitives.dataclass import dataclass

from ..image_registry import ImageRegistry
from . import builders, contexts, dockerfiles, images

BUILDS = 3
"""For each seed: the first, and one after each round of edits."""
BUILD_TIMEOUT_S = 120
WINDOWS_EVERY = 4
"""Of so many seeds, one gives our builder the Dockerfile with a BOM and CRLF."""
SECRET = "a secret"


@dataclass(slots=True)
class Project:
    context: contexts.Context
    lines: list[str]
    flags: list[str] = field(default_factory=list)
    download: bytes = b"first"


def play(
    seed: int, modes: Sequence[str], registry: ImageRegistry, oracle: Sequence[str]
) -> Counter[str]:
    """Return how many builds succeeded and failed. Raises AssertionError on a difference."""
    rng = Random(seed)
    counts = Counter[str]()
    edits = list[str]()
    context = contexts.generate(rng)
    project = Project(context, dockerfiles.generate(rng, context))
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        (directory := Path(name)).chmod(0o755)
        commands = {mode: builders.ours(mode, directory / mode) for mode in modes}
        for _ in range(BUILDS):
            arguments = write(project, directory, registry)
            expected, log = reference(oracle, arguments, directory)
            if seed % WINDOWS_EVERY == 0:  # BuildKit would keep a CR in here-documents
                file = directory / "Dockerfile"
                file.write_text(file.read_text(), encoding="utf-8-sig", newline="\r\n")
            for mode, command in commands.items():
                archive = directory / mode / "image.tar"
                found, our_log = build((*command, f"--output={archive}", *arguments), archive)
                visible = images.without_link_owners if mode == "traced" else dict
                if details := images.differences(visible(expected), visible(found)):
                    title = f"seed {seed}, {mode}, {project.flags}, after {edits}"
                    outcome = details if found and expected else [log[-1000:], our_log[-1000:]]
                    raise AssertionError("\n".join((title, *project.lines, "", *outcome)))
            counts["built" if expected else "refused"] += 1
            edits += _edit(rng, project) if expected else [_drop_refused(project, log)]
    return counts


def write(project: Project, directory: Path, registry: ImageRegistry) -> list[str]:
    """Write a build's inputs; return the arguments that both builders take, the context last."""
    shutil.rmtree(context := directory / "context", ignore_errors=True)
    contexts.write(project.context, context)
    text = "\n".join(project.lines).replace(dockerfiles.HOST, registry.host)
    (directory / "Dockerfile").write_text(text + "\n")
    (directory / "secret").write_text(SECRET)
    registry.content["data.txt"] = project.download
    secrets = (f"--secret=id=file,src={directory}/secret", "--secret=id=env,env=SECRET")
    return ["-t", "app:1", "-f", f"{directory}/Dockerfile", *secrets, *project.flags, str(context)]


def reference(
    oracle: Sequence[str], arguments: Sequence[str], directory: Path
) -> tuple[images.Facts, str]:
    # Under a name that it knows, BuildKit misses an edit that keeps the size and the mtime.
    with tempfile.TemporaryDirectory(dir=directory) as fresh:
        subprocess.run(("cp", "-aT", arguments[-1], fresh), check=True)
        output = f"--output=type=docker,dest={directory}/image.tar"
        return build((*oracle, output, *arguments[:-1], fresh), directory / "image.tar")


def build(command: Sequence[str], archive: Path) -> tuple[images.Facts, str]:
    """Return the image, which is empty if the builder refused, and the builder's output."""
    archive.unlink(missing_ok=True)
    env = {key: os.environ[key] for key in ("PATH", "PYTHONPATH") if key in os.environ}
    result = subprocess.run(
        command, env=env | {"SECRET": SECRET}, capture_output=True, timeout=BUILD_TIMEOUT_S
    )
    log = result.stderr.decode(errors="replace")
    if "Traceback" in log:
        return {"crash": log}, log
    return images.read(archive) if result.returncode == 0 else {}, log


def _edit(rng: Random, project: Project) -> list[str]:
    edits = [contexts.edit(rng, project.context) for _ in range(rng.choice((0, 1, 4)))]
    match rng.randrange(6):
        case 0 | 1:
            project.flags.append(dockerfiles.expand(rng, "--build-arg=«var»=«plain»"))
        case 2:
            project.flags.append(rng.choice(("--target=stage0", "--build-arg=B=")))
        case 3:
            line = dockerfiles.step(rng, project.context, ())
            project.lines.insert(rng.randint(2, len(project.lines)), line)
            edits.append(f"inserted {line!r}")
    project.download = project.download[::-1]
    return edits


def _drop_refused(project: Project, log: str) -> str:
    """Remove the instruction that BuildKit refused, so that the next build gets further."""
    found = re.search(r"(\d+) \| >>>", log)
    number = int(found[1]) if found else 0
    for index, line in enumerate(project.lines):
        number -= line.count("\n") + 1
        if found and number <= 0:
            return f"removed {project.lines.pop(index)!r}"
    return "nothing"
