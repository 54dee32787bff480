"""What a Dockerfile means. `tests/support/builds` compares whole images with BuildKit's."""

import stat

import pytest

from pybernetes.engine.builder.core.dockerfile import parse
from pybernetes.engine.builder.core.errors import BuildError
from pybernetes.engine.builder.core.patterns import IgnoreRules
from pybernetes.engine.builder.core.permissions import apply_chmod
from pybernetes.engine.builder.core.settings import Settings
from pybernetes.engine.builder.core.steps import parse_step
from pybernetes.engine.builder.core.words import expand

TEXT = "# escape=`\nFROM a\nENV A=é `\n  # comment\n\n  B=c:\\\nRUN <<-'END'\n\techo $A\n\tEND\n"


def last_step(*lines, **given):
    settings = Settings(build_args=given).for_image({})
    for each in parse("\n".join(("FROM a", *lines)).encode()).stages[0].instructions[1:]:
        settings = settings.apply(each)
        step = parse_step(each, settings)
    return step


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_from_windows_is_the_same_dockerfile(encoding):
    parsed = parse(TEXT.replace("\n", "\r\n").encode(encoding))
    assert parsed == parse(TEXT.encode())
    _, env, run = parsed.stages[0].instructions
    assert (env.words(), run.line, run.heredocs[0].text) == (["A=é", "B=c:\\"], 7, "echo $A\n")


@pytest.mark.parametrize(
    ("text", "line", "message"),
    [
        ("", 1, "there is no FROM instruction"),
        ("ENV A=1\nFROM a", 1, "ENV must follow a FROM instruction"),
        ("# syntax=example/other\nFROM a", 1, "the frontend example/other is not supported"),
        ("FROM a\nRUN a \\\n b\nINCLUDE c", 4, "unknown instruction INCLUDE"),
        ("FROM a\nRUN --network=x a", 2, "--network must be one of default, host, none, not x"),
        ("FROM a\nONBUILD COPY --new a b", 2, "COPY has no flag --new"),
        ("FROM a\nCOPY --from a b", 2, "--from needs a value, as in --from=VALUE"),
        ("FROM a\nRUN <<END\na\n END", 2, "the here-document has no last line END"),
        pytest.param("FROM a\n" * 1001, 1001, "there are more than 1000 instructions", id="long"),
        ("FROM a AS b\nFROM a AS B", 2, "there is already a stage b"),
    ],
)
def test_what_cannot_be_built_is_refused_with_its_line(text, line, message):
    with pytest.raises(BuildError) as error:
        parse(text.encode())
    assert (error.value.line, str(error.value)) == (line, message)


@pytest.mark.parametrize(
    ("lines", "message"),
    [
        ("ADD https://example.com/a.git /", "a Git repository is not supported"),
        ("RUN --mount=type=cache,size=1,target=/a b", "type=cache does not support size"),
        ("COPY --exclude=$A a b", "--exclude has no variables"),
        ("COPY --chmod=rwx a b", "neither an octal nor a symbolic mode"),
        ("EXPOSE 65536", "65536 is not a port"),
        ("HEALTHCHECK --interval=5 CMD a", "--interval=5 is invalid"),
        ("ENV A=${B:?unknown}", "B: unknown"),
        ("ENV A=ab\n" + "ENV A=$A$A\n" * 30, "a value has more than 1048576 characters"),
        ("ENV A=" + "${B:-" * 5000, "nested too deeply"),
    ],
    ids=lambda text: text[:30],
)
def test_an_invalid_argument_is_named(lines, message):
    with pytest.raises(ValueError, match=message):
        last_step(lines)


def test_a_malformed_base_is_refused():
    with pytest.raises(ValueError, match=r"cannot unmarshal string into Go struct field \.Shell"):
        Settings(build_args={}).for_image({"config": {"shell": "bash"}})


def test_a_cache_from_a_stage_is_a_writable_copy():
    (mount,) = last_step("RUN --mount=type=cache,from=a,source=/b,target=/c true").mounts
    assert (mount.type, mount.origin, mount.source, mount.is_read_only) == (
        "bind",
        "a",
        "/b",
        False,
    )


def test_a_command_gets_the_declared_arguments_only():
    step = last_step("ARG A=1 B=2 C", "ENV PATH=/$A$B", "RUN true", B="given", D="undeclared")
    assert step.env == {"A": "1", "B": "given", "PATH": "/1given"}


@pytest.mark.parametrize(
    ("word", "value"),
    [
        ("""'$A'"$A"\\$A$""", "$Aa.b.c$A$"),
        ("${U-u}${E-e}${E:-e}${E+p}${E:+q}", "uep"),
        ("${A#*.} ${A##*.} ${A%.*} ${A%%.*}", "b.c c a.b a"),
        ("${A/./-} ${A//./-}", "a-b.c a-b-c"),
    ],
)
def test_variables_are_substituted_as_in_a_shell(word, value):
    assert expand(word, {"A": "a.b.c", "E": ""}) == value


def test_the_last_pattern_that_matches_a_path_or_its_directory_decides():
    rules = IgnoreRules(["*.m[d&]", "**/*.pyc", "/build/", "!build/keep", "", " !README.md "])
    paths = ("a.md", "sub/a.md", "README.md", "a.pyc", "a/b/c.pyc", "build/a/b", "build/keep/a")
    assert [*filter(rules.excludes, paths)] == ["a.md", "a.pyc", "a/b/c.pyc", "build/a/b"]
    assert [*filter(rules.may_include_below, ("build", "buil", "other"))] == ["build"]


@pytest.mark.parametrize(
    ("mode", "change", "result"),
    [(0o600, "u=rwX,go=rX", 0o644), (stat.S_IFDIR, "a+X,u+s", 0o4111), (0o750, "o=g,g-x", 0o745)],
)
def test_a_symbolic_mode_is_that_of_chmod(mode, change, result):
    assert apply_chmod(mode, change) == result
