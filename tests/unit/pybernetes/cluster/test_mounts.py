"""The syntax of `up --mount`."""

import pytest

from pybernetes.cluster import mounts


@pytest.mark.parametrize(
    ("text", "setting"),
    [
        ("", ""),
        ("/", mounts.WHOLE_HOST),
        ("site/", "/usr/site:/usr/site"),
        ("site:/srv/www/", "/usr/site:/srv/www"),
        ("/a:ro,/b:/c:ro", "/a:/a:ro,/b:/c:ro"),
    ],
)
def test_paths_become_absolute_and_stay_so(text, setting, monkeypatch):
    monkeypatch.chdir("/usr")
    assert mounts.parse(text) == mounts.parse(setting) == setting


@pytest.mark.parametrize("text", [":/a", "/a:b", "/a:", "/a:/b:rw", "/a:/b:/c"])
def test_a_malformed_mount_is_refused(text):
    with pytest.raises(ValueError, match="must have the form"):
        mounts.parse(text)
