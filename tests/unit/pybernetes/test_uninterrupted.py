"""Work in a new thread goes on when the pool is busy, and when no thread can be started."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

from pybernetes.uninterrupted import in_new_thread, in_thread

IMPOSSIBLE_STACK_BYTES = 1 << 60


async def test_new_thread_runs_while_the_pool_is_blocked():
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(max_workers=1))
    disk = threading.Event()
    assert await asyncio.gather(in_thread(disk.wait), in_new_thread(disk.set)) == [True, None]


async def test_pool_takes_over_if_no_thread_can_be_started():
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(max_workers=1))
    pool_thread = await in_thread(threading.get_ident)
    usual_stack_bytes = threading.stack_size(IMPOSSIBLE_STACK_BYTES)
    try:
        assert await in_new_thread(threading.get_ident) == pool_thread
    finally:
        threading.stack_size(usual_stack_bytes)
