"""The generated pause executable and image."""

import io
import tarfile

import pytest

from pybernetes.services.nodeagent.runtime.docker import pause


@pytest.mark.parametrize(("machine", "number"), [("x86_64", 62), ("aarch64", 183)])
def test_pause_is_an_elf_executable_for_its_architecture(machine: str, number: int) -> None:
    content = pause.executable(machine)
    assert content[:4] == b"\x7fELF"
    assert int.from_bytes(content[18:20], "little") == number


def test_image_contains_only_the_pause_executable() -> None:
    with tarfile.open(fileobj=io.BytesIO(pause.root_file_system("x86_64"))) as tar:
        assert [(each.name, each.mode) for each in tar] == [("pause", 0o755)]
