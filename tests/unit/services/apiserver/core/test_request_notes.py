"""Warnings and audit annotations are collected per request."""

import asyncio

from pybernetes.services.apiserver.core import request_notes


async def test_each_request_gets_its_own_deduplicated_notes() -> None:
    async def serve(text: str) -> request_notes.RequestNotes:
        notes = request_notes.begin()
        await asyncio.sleep(0)
        for _ in range(2):
            request_notes.warn(text)
            request_notes.annotate("key", text)
            text += "!" if text == "b" else ""
        return notes

    async with asyncio.TaskGroup() as tasks:
        request_tasks = [tasks.create_task(serve(text)) for text in "ab"]
    first, second = (task.result() for task in request_tasks)
    assert (first.warnings, first.annotations) == (["a"], {"key": "a"})
    assert (second.warnings, second.annotations) == (["b", "b!"], {"key": "b"})


def test_notes_outside_a_request_are_ignored() -> None:
    request_notes.warn("nobody")
    request_notes.annotate("key", "nobody")
