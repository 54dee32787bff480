"""docs/cli.md matches the programs' `--help`."""

import runpy

from tests.support.paths import ROOT


def test_the_cli_reference_is_up_to_date() -> None:
    generated = runpy.run_path(str(ROOT / "tools" / "cli_reference.py"))["render"]()
    is_current = (ROOT / "docs" / "cli.md").read_text() == generated
    assert is_current, "docs/cli.md is stale: run `make cli-docs` and commit the result"
