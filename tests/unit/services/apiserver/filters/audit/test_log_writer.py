"""A stalled audit log blocks its requests, and not the event loop."""

import asyncio
import os
from datetime import timedelta
from pathlib import Path

from pybernetes.component.clock import FakeClock
from pybernetes.services.apiserver.filters.audit.log_file import LogFile, encode
from pybernetes.services.apiserver.filters.audit.log_writer import LogWriter


async def test_a_request_waits_until_its_event_is_written(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    os.mkfifo(path)
    events = [{"larger than a pipe": "x" * 2**21}, {"event": 2}]
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as pipe:
        os.set_blocking(pipe.fileno(), True)
        file = LogFile(
            str(path),
            FakeClock(),
            bytes_max=0,
            age_max=timedelta(),
            backups_max=0,
            compresses=False,
        )
        writer = LogWriter(file)
        running = asyncio.create_task(writer.run())
        writer.write(events[:1])
        request = asyncio.create_task(writer.wait_written())
        await asyncio.to_thread(pipe.peek)
        assert not request.done()
        reading = asyncio.create_task(asyncio.to_thread(pipe.read))
        await request
        running.cancel()
        await asyncio.wait([running])
        writer.write(events[1:])  # a request that ends during the shutdown
        await writer.wait_written()
        await writer.close()
        assert await reading == encode(events)
