from contextlib import aclosing
from pathlib import Path

from pybernetes.operations.kind.service_logs import read


async def test_a_log_is_followed_from_its_tail_across_a_rotation(tmp_path: Path) -> None:
    log = tmp_path / "proxy.log"
    log.write_text("timestamp=2026-01-02T03:04:05.678Z event=first\nTraceback\n")
    async with aclosing(read(log, follow=True, tail=1)) as lines:
        line = await anext(lines)
        assert (line.time, line.text) == ("2026-01-02T03:04:05.678Z", b"Traceback\n")
        with log.open("a") as file:
            file.write("old\n")
        log.rename(f"{log}.1")
        log.write_text("new\n")
        assert [(await anext(lines)).text for _ in range(2)] == [b"old\n", b"new\n"]
