"""The released public API still exists, and the check finds each kind of break."""

import re
import runpy

import pytest

from tests.support.paths import ROOT

TOOL = runpy.run_path(str(ROOT / "tools" / "released_api.py"))
RELEASED = "0:kind! 1:namespace --nodes --nodes=1 --name"


def test_the_public_api_is_compatible_with_every_release() -> None:
    assert list(TOOL["breaks"](TOOL["read"](), TOOL["current"]())) == []


def test_the_public_api_page_lists_every_released_name() -> None:
    released = TOOL["read"]()
    page = set(re.findall(r"[\w-]+", (ROOT / "docs" / "public-api.md").read_text()))
    modules = (f"module pybernetes.{each}" for each in ("client", "pytest", "scheduling"))
    groups = (*modules, "scripts", "make targets", "pytest fixtures", "command pytest")
    names = {re.split("[=:]", name)[0] for group in groups for name in released[group]}
    assert names - page == set()


@pytest.mark.parametrize(
    ("old", "new", "is_break"),
    [
        ("1:namespace", "1:space", True),
        ("1:namespace", "2:namespace", True),
        ("1:namespace", "1:namespace!", True),
        ("1:namespace", "1:namespace limit!", True),
        ("--nodes=1", "--nodes=2", True),
        ("--name", "--name --name=a", True),
        ("--name", "", True),
        ("0:kind!", "0:kind", False),
        ("1:namespace", "1:namespace limit", False),
        ("--name", "--name --stores --stores=1", False),
    ],
)
def test_only_additions_are_compatible(old: str, new: str, is_break: bool) -> None:
    now = {"example": RELEASED.replace(old, new).split()}
    assert any(TOOL["breaks"]({"example": RELEASED.split()}, now)) == is_break


def test_removing_a_public_name_is_a_breaking_change() -> None:
    assert list(TOOL["breaks"]({"def connect": []}, {})) == ["def connect was removed"]
