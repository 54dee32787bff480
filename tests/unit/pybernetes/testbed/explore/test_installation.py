import pytest

from pybernetes.testbed.explore.installation import prepare
from pybernetes.testbed.explore.scenario import ExploreError, Options


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("program", "exists"),
    [
        *((each, True) for each in ("./bin/manager", "manager", "$(PROGRAM)", "/bin/sh")),
        *((each, False) for each in ("./manager", "sh", "./bin", "bin/text")),
    ],
)
async def test_a_missing_program_is_noticed_before_the_setup(tmp_path, program, exists):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "manager").touch(0o700)
    (tmp_path / "bin" / "text").touch(0o600)
    options = Options(cwd=tmp_path, env={"PATH": "bin"}, deploy=tmp_path / "missing")
    with pytest.raises((ExploreError, ValueError)) as raised:
        await prepare(None, None, None, [program], options)
    assert str(raised.value).startswith("deploy: " if exists else f"cannot run {program}: ")
