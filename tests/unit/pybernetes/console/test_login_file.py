import os
import stat
from pathlib import Path

import pytest

from pybernetes.console import login_file


def test_the_file_is_private_and_not_hidden_and_expired_ones_are_removed(tmp_path):
    expired = login_file.write(tmp_path, "http://127.0.0.1:1/#login=old")
    valid = login_file.write(tmp_path, "http://127.0.0.1:1/#login=valid")
    os.utime(expired, (0, 0))
    new = login_file.write(tmp_path, "http://127.0.0.1:1/#login=new")
    assert set(tmp_path.iterdir()) == {valid, new}
    assert (stat.S_IMODE(new.stat().st_mode), new.name.startswith(".")) == (0o600, False)
    assert 'content="0; url=http://127.0.0.1:1/#login=new"' in new.read_text()


@pytest.mark.parametrize(
    ("browser", "expected"),
    [
        ("/usr/bin/wslview", "file:///home/a%20b/c.html"),
        ("/mnt/c/Windows/explorer.exe", "file://wsl.localhost/Ubuntu/home/a%20b/c.html"),
    ],
)
def test_a_windows_browser_gets_the_path_on_wsls_share(browser, expected):
    environment = {"WSL_DISTRO_NAME": "Ubuntu"}
    assert login_file.url_of(Path("/home/a b/c.html"), browser, environment) == expected
