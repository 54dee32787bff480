"""Every test declares the programs it runs, and a missing one is reported as documented."""

import ast
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.requirements import REQUIREMENTS, RUNTIMES

TESTS = Path(__file__).parents[1]
BASE_PROGRAMS = {
    "bash",
    "sh",
    "cat",
    "cp",
    "env",
    "sleep",
    "tar",
    "test",
    "true",
    "git",
    "make",
    "mount",
    "umount",
    "losetup",
    "nsenter",
    "unshare",
}
"""Programs of a minimal Debian system with git and make."""
SUBPROCESS_FUNCTIONS = {"run", "Popen", "check_output", "check_call", "create_subprocess_exec"}
IMPORTS = {
    "Transcript": {"etcdctl"},
    "busybox": {"busybox"},
    "load_busybox": {"busybox"},
    "local_etcd": {"etcd"},
    "side_by_side": {"etcd", "etcdctl"},
    "LocalContainerd": {"containerd"},
    "running_kube_scheduler": {"kube-scheduler"},
}
"""Helpers in tests.support that run an external program."""
FIXTURES = {"helm": "helm", "containerd": "containerd"} | dict.fromkeys(
    ("kubectl", "cluster", "small_cluster", "kube", "session"), "kubectl"
)
OWN_CHECK = re.compile(r"skipif\(.*(uid\(\)|which\()|which\(.*\n\s*pytest\.skip|importorskip")


def first_word(node: ast.expr) -> str | None:
    """Return the program of a literal command."""
    match node:
        case ast.List([first, *_]) | ast.Tuple([first, *_]) | ast.Starred(first):
            return first_word(first)
        case ast.Constant(str(text)):
            return text.partition(" ")[0]
    return None


def used(tree: ast.AST) -> set[str | None]:
    programs: set[str | None] = set()
    for node in ast.walk(tree):
        match node:
            case ast.ImportFrom(str(module), names) if module.startswith(
                ("tests.support", "pybernetes.testing")
            ):
                programs.update(*(IMPORTS.get(each.name, ()) for each in names))
            case ast.Call(ast.Attribute(ast.Name("subprocess" | "asyncio"), name), [first, *_]):
                if name in SUBPROCESS_FUNCTIONS:
                    programs.add(first_word(first))
            case ast.Call(ast.Attribute(_, "etcdctl")):
                programs.add("etcdctl")
            case ast.Assign([ast.Name("command")], ast.List() | ast.Tuple() as command):
                programs |= {first_word(command)} & REQUIREMENTS.keys()
    return programs


def declared(tree: ast.AST) -> set[str]:
    programs: set[str] = set()
    for node in ast.walk(tree):
        match node:
            case ast.Call(ast.Name("require") | ast.Attribute(_, "needs" | "usefixtures"), names):
                programs.update(filter(None, map(first_word, names)))
            case ast.Call(ast.Name("require_runtime")):
                programs.update(*RUNTIMES.values())
            case ast.Attribute(ast.Attribute(_, "mark"), "docker"):
                programs.add("docker")
            case ast.arg(name) if name in FIXTURES:
                programs.add(FIXTURES[name])
    return programs.union(*(REQUIREMENTS[name].implies for name in programs & REQUIREMENTS.keys()))


def undeclared(source: str) -> list[str]:
    own_check = ["use pytest.mark.needs instead of skipif"] if OWN_CHECK.search(source) else []
    if not any(word in source for word in ("subprocess", "etcdctl", *IMPORTS)):
        return own_check
    tree = ast.parse(source)
    return own_check + sorted(filter(None, used(tree) - declared(tree) - BASE_PROGRAMS))


@pytest.mark.core
def test_every_test_file_declares_the_programs_it_runs() -> None:
    files = [path for path in TESTS.rglob("test_*.py") if path != Path(__file__)]
    undeclared_by_file = {
        str(path.relative_to(TESTS)): undeclared(path.read_text()) for path in files
    }
    assert {path: names for path, names in undeclared_by_file.items() if names} == {}


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("subprocess.run(['jq', '.'])", ["jq"]),
        ("command = ('curl', url); subprocess.run(command)", ["curl"]),
        ("from tests.support.local_etcd import local_etcd", ["etcd"]),
        ("pytestmark = pytest.mark.needs('curl'); subprocess.run(['curl'])", []),
    ],
)
def test_undeclared_program_is_detected(source: str, expected: list[str]) -> None:
    assert undeclared(source) == expected


@pytest.mark.parametrize(
    ("ci", "code", "last_line"),
    [
        ("", 0, r"To run \d+ of the skipped tests: apt-get install etcd-client etcd-server"),
        ("true", 1, r"\d+ errors in .*"),
    ],
)
@pytest.mark.long
def test_missing_program_skips_the_test_except_in_ci(ci: str, code: int, last_line: str) -> None:
    file = TESTS / "integration" / "store" / "test_transcripts.py"
    xdist_flags = [] if ci else ["--numprocesses=1"]
    result = subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            "-q",
            "--color=no",
            "-pno:cacheprovider",
            *xdist_flags,
            file,
        ],
        env={**os.environ, "PATH": "/nonexistent", "CI": ci},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == code, result.stdout
    assert re.fullmatch(last_line, result.stdout.splitlines()[-1])
