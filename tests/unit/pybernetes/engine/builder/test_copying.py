"""The layers of COPY, ADD and WORKDIR. The expected results are BuildKit's."""

import gzip
import io
import lzma
import os
import random
import tarfile

import pytest

from pybernetes.engine.builder.copying import tar_of_step
from pybernetes.engine.builder.core.dockerfile import parse
from pybernetes.engine.builder.core.errors import BuildError
from pybernetes.engine.builder.core.patterns import IgnoreRules
from pybernetes.engine.builder.core.settings import Settings
from pybernetes.engine.builder.core.steps import parse_step
from pybernetes.engine.builder.selection import context_tree
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images.file_trees import image_tree
from tests.support.image_layers import Entry, layer

GROUP = os.getegid()


def applied(lines):
    settings = Settings(build_args={}).for_image({})
    for instruction in parse(f"FROM a\n{lines}".encode()).stages[0].instructions[1:]:
        settings = settings.apply(instruction)
    return settings, parse_step(instruction, settings)


@pytest.fixture
def members(tmp_path):
    for name in ("context/a/b/c.py", "context/a/d.txt", "image/srv/e", "image/shared/e"):
        (path := tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        path.parent.chmod(0o755)
        path.touch()
        path.chmod(0o644)
    (tmp_path / "context/p.tar").write_bytes(layer(Entry("implied/f")))
    os.chown(tmp_path / "image/shared", -1, GROUP)
    (tmp_path / "image/shared").chmod(0o2775)
    context = context_tree(tmp_path / "context", IgnoreRules(()), ())
    image = image_tree([tmp_path / "image"], REAL_OWNERS)

    def of(line):
        step = applied(line)[1]
        downloads = dict.fromkeys(step.urls, os.devnull)
        pieces = tar_of_step(step, origin=context, image=image, downloads=downloads).pieces()
        with tarfile.open(fileobj=io.BytesIO(b"".join(pieces))) as tar:
            return tar.getmembers()

    return of


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("COPY --link --chown=7 a/d.txt /srv/", "/srv 7:7 755, /srv/d.txt 7:7 644"),
        ("COPY --link --chmod=600 a/d.txt /srv/", "/srv/d.txt 0:0 600"),
        ("USER later\nWORKDIR /x", "/x 0:0 755"),
        ("COPY --chmod=go= a/b /x", "/x 0:0 755, /x/c.py 0:0 600"),
        ("COPY --chmod=2750 a/b /x", "/x 0:0 750, /x/c.py 0:0 2750"),
        ("COPY --exclude=*.txt a/*.txt /", "/d.txt 0:0 644"),
        ("COPY a/none* /x/", ""),
        ("WORKDIR /shared/x/y", f"/shared/x 0:{GROUP} 2755, /shared/x/y 0:{GROUP} 2755"),
        (
            "ADD --chown=7 --chmod=700 p.tar /x/",
            "/x 7:7 755, /x/implied 0:0 755, /x/implied/f 7:7 644",
        ),
    ],
)
def test_a_layer_has_these_owners_and_modes(members, line, expected):
    assert ", ".join(f"{x.name} {x.uid}:{x.gid} {x.mode:o}" for x in members(line)) == expected


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("a/b", "/a /a/b /a/b/c.py"),
        ("./a/d.txt", "/a /a/d.txt"),
        ("**/*.py", "/a /a/b /a/b/c.py"),
        ("a/./b/c*", "/b /b/c.py"),
        ("a*/./*.txt", "/d.txt"),
    ],
)
def test_parents_are_kept_from_the_pivot_on(members, source, expected):
    assert [each.name for each in members(f"COPY --parents {source} /")] == expected.split()


def test_a_download_does_not_get_the_time_of_the_build(members):
    assert [each.mtime for each in members("ADD http://example.invalid/f /")] == [0]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("COPY none/* /", "none is not in the context"),
        ("COPY --link --chown=app a /", "--chown needs an ID instead of app"),
        ("VOLUME []", "cannot be empty"),
    ],
)
def test_what_buildkit_refuses_is_refused(members, line, message):
    with pytest.raises(ValueError, match=message):
        members(line)


@pytest.mark.parametrize("line", ["ENV A=a b", "HEALTHCHECK CMD []"])
def test_bad_syntax_is_refused_in_a_stage_that_is_not_built(line):
    with pytest.raises(BuildError):
        parse(f"FROM a\n{line}\nFROM b".encode())


@pytest.mark.parametrize(("path", "expected"), [("/a/", "/a/"), ("a/", "/a")])
def test_only_a_relative_working_directory_is_normalised(path, expected):
    assert applied(f"WORKDIR {path}")[0].config["WorkingDir"] == expected


def test_an_exception_for_a_directory_that_is_not_excluded_has_no_effect():
    assert IgnoreRules(["**/*.pyc", "!src"]).excludes("src/a.pyc")
    assert not IgnoreRules(["*", "**/*.pyc", "!src"]).excludes("src/a.pyc")


TWO_FILES = layer(Entry("first", b"1"), Entry("second", random.Random(1).randbytes(400_000)))
DAMAGED_ARCHIVES = {
    "cut in a file": TWO_FILES[:300_000],
    "cut in a header": TWO_FILES[:1100],
    "wrong header": TWO_FILES.replace(b"second", b"SECOND"),
    "cut gzip": gzip.compress(TWO_FILES)[:300_000],
    "cut xz": lzma.compress(TWO_FILES, preset=0)[:300_000],
}


@pytest.mark.parametrize("damage", DAMAGED_ARCHIVES)
def test_add_refuses_a_damaged_archive(members, tmp_path, damage):
    (tmp_path / "context/p.tar").write_bytes(DAMAGED_ARCHIVES[damage])
    with pytest.raises(ValueError, match="the archive .* is damaged"):
        members("ADD p.tar /")
