"""The build cache that version 0.4.0 has stored is still found. The hashes are that version's."""

import json

import pytest

from pybernetes.engine.builder.cache import CachedStep, cache_key
from pybernetes.engine.builder.copying import tar_of_step
from pybernetes.engine.builder.core.instructions import parse_instructions
from pybernetes.engine.builder.core.settings import Settings
from pybernetes.engine.builder.core.steps import parse_step
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images.file_trees import image_tree

pytestmark = pytest.mark.invariant

COPY = "COPY --chown=7 <<END /app/\ntext\nEND"
RUN = "RUN --mount=type=cache,target=/c true"


def step_of(text):
    (instruction,) = parse_instructions(text.splitlines())
    return parse_step(instruction, Settings(build_args={}).for_image({}))


def test_the_arguments_of_a_step_keep_their_hash():
    assert cache_key(step_of(COPY)).startswith("0bba27e34c296d57")
    assert cache_key(step_of(RUN)).startswith("f570582cf0bf1fb9")


def test_copied_files_keep_their_digest():
    empty = image_tree([], REAL_OWNERS)
    tar = tar_of_step(step_of(COPY), origin=empty, image=empty, downloads={})
    list(tar.pieces())
    assert tar.digest.startswith("8b40a51ee54c7fc6")


def test_the_record_of_a_step_keeps_its_fields():
    record = {"layers": ["r1"], "diff_id": "sha256:2", "size": 3, "created": "2027-01-01T00:00:00Z"}
    step = CachedStep.parse(record)
    assert (step.layer, step.size_bytes) == ("r1", 3)
    assert json.loads(step.format()) == record
