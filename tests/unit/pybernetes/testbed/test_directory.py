from pathlib import Path

import pytest

from pybernetes.testbed import directory

MAP = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}"


def write(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def test_steps_and_setup_are_in_name_order_with_numbers_by_value(tmp_path: Path) -> None:
    steps = ["1-a.yml", "02-b.YAML", "9.delete.yaml", "10-undelete.yaml", "delete.yaml"]
    setup = ["setup/crds/a.yaml", "setup/crds/b.yaml", "setup/rbac.yaml"]
    others = {"README.md": "#", ".#1-a.yml": "[", "notes/a.txt": "[", "1-a.yml~": "["}
    write(tmp_path, dict.fromkeys(reversed(steps + setup), MAP) | others)
    found_setup, found_steps = directory.read(tmp_path)
    assert [str(each.path.relative_to(tmp_path)) for each in found_setup] == setup
    assert [each.path.name for each in found_steps] == steps
    assert [each.is_deletion for each in found_steps] == [False, False, True, False, True]


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({"setup/a.yaml": MAP}, ": no steps"),
        ({"1.yaml": MAP, "crds/a.yaml": MAP}, "/crds: a scenario's only subdirectory is setup"),
        ({"1.yaml": MAP, "setup/a/b/c.yaml": MAP}, "/setup/a/b: setup can have only one level"),
        ({"1.yaml": MAP, "setup/a.delete.yaml": MAP}, "/setup/a.delete.yaml: only a step can"),
        ({"1.yaml": MAP, "setup/a/kustomization.yaml": "a: 1"}, "/setup/a: is a kust.*--deploy"),
        ({"1.yaml": "# nothing"}, "/1.yaml: no objects"),
        ({"1.yaml": "a: 1\nb: [\n"}, "/1.yaml: .*line"),
        ({"1.yaml": "replicas: 3"}, "/1.yaml: line 1: not an object"),
        ({"1.yaml": MAP.replace("{name: a}", "a")}, "/1.yaml: ConfigMap: metadata.name: Required"),
        ({"1.yaml": MAP.replace("name: a", "name: 7")}, "/1.yaml: .*name: must be a string"),
        ({"1.delete.yaml": MAP.replace("name:", "generateName:")}, "/1.delete.yaml: .*Required"),
    ],
)
def test_a_mistake_is_reported_with_its_file(
    tmp_path: Path, files: dict[str, str], message: str
) -> None:
    write(tmp_path, files)
    with pytest.raises(ValueError, match=f"^{tmp_path}{message}"):
        directory.read(tmp_path)


def test_each_step_has_the_lines_of_a_test(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    elsewhere = MAP.replace("name: a", "name: a, namespace: b")
    write(tmp_path, {'1 "ä".yaml': MAP, "2.delete.yaml": MAP, "3.delete.yaml": elsewhere})
    monkeypatch.chdir(tmp_path)
    assert [each.code for each in directory.read(Path())[1]] == [
        r'pyb.apply("1 \"ä\".yaml", force=True)',
        'pyb.delete("ConfigMap", "a")',
        'pyb.kubectl("delete", "--wait=false", "-f", "3.delete.yaml")',
    ]
