"""What `--runtime=auto` means when a node agent starts again."""

from pathlib import Path

import pytest

from pybernetes.services.nodeagent.runtime.choose import BOOT_ID, CHOICE, settle


@pytest.fixture(autouse=True)
def no_engine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("DOCKER_CONTEXT", raising=False)
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/docker.sock")


async def test_a_node_stays_with_docker_while_the_engine_is_away(tmp_path: Path) -> None:
    (tmp_path / CHOICE).write_text(f"{BOOT_ID.read_text().strip()} docker")
    assert await settle("auto", tmp_path) == "docker"
    assert await settle("cri", tmp_path) == "cri"


@pytest.mark.parametrize("saved", ["earlier-boot docker", ""])
async def test_it_chooses_again_after_a_reboot(saved: str, tmp_path: Path) -> None:
    (tmp_path / CHOICE).write_text(saved)
    assert await settle("auto", tmp_path) == "process"
    assert (tmp_path / CHOICE).read_text() == f"{BOOT_ID.read_text().strip()} process"


async def test_it_starts_if_the_choice_cannot_be_saved(tmp_path: Path) -> None:
    assert await settle("auto", tmp_path / "missing") == "process"
