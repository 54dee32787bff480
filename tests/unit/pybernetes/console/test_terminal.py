from pathlib import Path

import pytest

from pybernetes.console.terminal import browser


@pytest.mark.parametrize(
    ("environment", "expected"),
    [
        ({}, None),
        ({"DISPLAY": ":0"}, "xdg-open"),
        ({"WAYLAND_DISPLAY": "w", "BROWSER": "missing"}, "xdg-open"),
        ({"BROWSER": "wslview"}, "wslview"),
        ({"BROWSER": "lynx"}, None),
        ({"BROWSER": "lynx", "DISPLAY": ":0"}, None),
    ],
)
def test_only_a_graphical_browser_is_chosen(tmp_path: Path, environment, expected) -> None:
    for name in ("xdg-open", "wslview", "lynx"):
        (tmp_path / name).touch(0o755)
    command = browser({"PATH": str(tmp_path), **environment})
    assert command == (expected and str(tmp_path / expected))
