from pathlib import Path

import pytest

from pybernetes.testbed.directory import scenario_of
from pybernetes.testbed.kuttl.code import code_of
from pybernetes.testbed.kuttl.layout import is_case
from pybernetes.testbed.kuttl.reader import Case
from tests.support.kuttl import config_map, kuttl, write

MAP = config_map()
HERE = Path()


@pytest.fixture(autouse=True)
def _in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"1-Assert-ready.yaml": MAP}, True),
        ({"1-a/errors.yaml": MAP}, True),
        ({"1-a.yaml": MAP, "1-errors-b.yaml": MAP}, True),
        ({"1-a.yaml": kuttl("TestStep", "")}, True),
        ({"1-errors-page.yaml": MAP, "2-asserts.yaml": f"# kuttl.dev/v1beta1\n{MAP}"}, False),
    ],
)
def test_assertions_and_kuttl_objects_make_a_test_case(
    files: dict[str, str], expected: bool
) -> None:
    assert is_case(write(HERE, files)) is expected


def test_files_are_grouped_by_number_and_become_the_lines_of_a_test() -> None:
    step = "delete: [{apiVersion: v1, kind: Pod}], commands: [{command: k x$HOME}], apply: [more]"
    files = {"10-b/c.yaml": kuttl("TestStep", step), "more/a.yaml": MAP, "9-errors.yaml": "# no"}
    case = Case(write(HERE, files | {"09-assert.yaml": MAP, "9-z.yaml": MAP}), Path("setup"))
    assert [each.name for each in case.steps] == ["9-z.yaml", "10-b/c.yaml"]
    assert "\n".join(code_of(case)).splitlines() == [
        'pyb.apply("9-z.yaml", force=True)',
        '# kuttl now checks "09-assert.yaml"',
        'pyb.kubectl("delete", "Pod", "--all", "--ignore-not-found")',
        'subprocess.run(["k", "x" + env.get("HOME", "")], cwd=".", env=env, check=True)',
        f'pyb.patch("ConfigMap", "a", {case.steps[1].applies[0].tree})',
    ]


def test_everything_that_cannot_run_is_named_in_one_message() -> None:
    step = "context: b, commands: [{command: a, background: true}], apply: ['http://a.invalid', b]"
    files = {
        "kuttl-test.yaml": kuttl("TestSuite", "commands: [{command: make}]"),
        "0-a.yaml": kuttl("TestStep", step),
        "1-a.gotmpl.yaml": "{{",
        "2-a.yaml": kuttl("TestAssert", "") + kuttl("TestStep", "commands: [{}]") + config_map(""),
        "3-assert.yaml": kuttl("TestAssert", "timeout: 1m"),
        "4-assert.yaml": kuttl("TestAssert", "assertAll: [{celExpr: x}]"),
    }
    with pytest.raises(ValueError, match="cannot run this kuttl test") as raised:
        scenario_of(write(HERE, files))
    for start in (
        "kuttl-test.yaml: commands: not supported",
        "0-a.yaml: context: not supported",
        "0-a.yaml: commands[0].background: not supported",
        "0-a.yaml: apply: http://a.invalid: URLs are not supported",
        "0-a.yaml: apply: b: No such file",
        "1-a.gotmpl.yaml: templates are not supported",
        "2-a.yaml: TestAssert: not allowed here",
        "2-a.yaml: TestStep: exactly one of command and script must be set - at `$.commands[0]`",
        "2-a.yaml: ConfigMap: metadata.name: Required",
        "3-assert.yaml: TestAssert: Expected `int`, got `str` - at `$.timeout`",
        "4-assert.yaml: TestAssert: celExpr: ",
    ):
        assert f"\n  {start}" in str(raised.value)


def test_what_has_no_effect_is_noted() -> None:
    files = {
        "kuttl-test.yaml": kuttl("TestSuite", "startKIND: true, commands: [{command: make}]"),
        "a/0-assert.yaml": kuttl("TestAssert", "collectors: [{}], commands: [{script: a, x: 1}]"),
        "a/1-a.yaml": kuttl("TestFile", "testRunSelector: {matchLabels: {a: b}}"),
    }
    write(HERE, files | {"a/1-assert.yml": MAP, "a/README.md": ""})
    assert scenario_of(Path("a"), is_deployed=True).notes == (
        "kuttl-test.yaml is the test's suite",
        "kuttl-test.yaml: not used: startKIND",
        "kuttl-test.yaml: commands: not run; --deploy or setup/ replaces them",
        "a: not steps, since kuttl needs names like 00-name.yaml: 1-assert.yml",
        "a/0-assert.yaml: not used: collectors, commands[0].x",
        "a/1-a.yaml: ignored, as by kuttl without --test-run-labels",
    )


@pytest.mark.parametrize("suite", [".", "e2e"])
def test_a_suite_lists_its_test_cases(suite: str) -> None:
    cases = dict.fromkeys(("e2e/1-a/0-assert.yaml", "e2e/b/0-errors.yaml"), MAP)
    write(HERE, cases | {"kuttl-test.yaml": kuttl("TestSuite", "testDirs: [./e2e]")})
    with pytest.raises(ValueError, match=r"test cases:\n  e2e/1-a\n  e2e/b$"):
        scenario_of(Path(suite))


def test_a_chainsaw_test_is_refused_although_it_has_assert_files() -> None:
    test = "{apiVersion: chainsaw.kyverno.io/v1alpha1, kind: Test}"
    with pytest.raises(ValueError, match=r"^chainsaw-test\.yaml: Chainsaw tests are not supported"):
        scenario_of(write(HERE, {"chainsaw-test.yaml": test, "00-assert.yaml": MAP}))
