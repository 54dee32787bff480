"""What the clients of the robustness test have sent and received.

The consistency checks read this history, and nothing else.

Times are seconds on the clients' monotonic clock. A history is saved as JSON lines, one for each
call, watch and note, and can be loaded again.
"""

import json
from collections import Counter
from collections.abc import Iterator
from dataclasses import field
from enum import Enum
from math import inf
from pathlib import Path
from typing import Any

from google.protobuf import text_format

from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import rpc_pb2 as pb


class Outcome(Enum):
    """How a call ended."""

    OK = "ok"
    FAILED = "failed"
    """Rejected without effect."""

    UNKNOWN = "unknown"
    """The request may have taken effect, may do so later, or may never."""


@dataclass(slots=True)
class Call:
    """One request and its outcome."""

    client: str
    member: str
    request: Any
    invoked_s: float
    returned_s: float = inf
    outcome: Outcome = Outcome.UNKNOWN
    answer: Any = None
    """The protobuf response; None if none arrived."""
    error: str = ""

    def __str__(self) -> str:
        """Format the call on one line."""
        response = self.error if self.answer is None else _one_line(self.answer)
        return (
            f"[{self.invoked_s:.4f}, {self.returned_s:.4f}] {self.client}@{self.member}"
            f" {type(self.request).__name__}({_one_line(self.request)})"
            f" -> {self.outcome.value} {response}"
        )


@dataclass(slots=True)
class WatchLog:
    """One watch on one stream, from its creation to its end."""

    client: str
    member: str
    request: pb.WatchCreateRequest
    opened_s: float
    responses: list[tuple[float, pb.WatchResponse]] = field(default_factory=list)
    error: str = ""

    def __str__(self) -> str:
        """Identify the watch."""
        return f"{self.client}@{self.member} opened {self.opened_s:.4f} ({_one_line(self.request)})"


@dataclass(slots=True)
class History:
    """Everything that was observed in one run."""

    calls: list[Call] = field(default_factory=list)
    watches: list[WatchLog] = field(default_factory=list)
    notes: list[tuple[float, str]] = field(default_factory=list)
    """Timestamped notes on injected and repaired faults."""

    def outcomes(self) -> Counter[str]:
        """Count calls by outcome."""
        return Counter(call.outcome.value for call in self.calls)

    def events(self) -> int:
        """Count the events received by all watches."""
        return sum(
            len(response.events) for watch in self.watches for _, response in watch.responses
        )

    def save(self, path: Path) -> None:
        """Write the history to a file."""
        with path.open("w") as file:
            for line in self._lines():
                file.write(json.dumps(line) + "\n")

    def _lines(self) -> Iterator[dict[str, Any]]:
        for at_s, note in self.notes:
            yield {"note": note, "at_s": at_s}
        for call in sorted(self.calls, key=lambda call: call.invoked_s):
            yield {
                "call": type(call.request).__name__,
                "client": call.client,
                "member": call.member,
                "request": _one_line(call.request),
                "invoked_s": call.invoked_s,
                "returned_s": None if call.returned_s == inf else call.returned_s,
                "outcome": call.outcome.value,
                "answer_type": type(call.answer).__name__,
                "answer": None if call.answer is None else _one_line(call.answer),
                "error": call.error,
            }
        for watch in self.watches:
            yield {
                "watch": _one_line(watch.request),
                "client": watch.client,
                "member": watch.member,
                "opened_s": watch.opened_s,
                "responses": [(at_s, _one_line(response)) for at_s, response in watch.responses],
                "error": watch.error,
            }


def load(path: Path) -> History:
    """Read a history from a file."""
    history = History()
    with path.open() as file:
        for text in file:
            line = json.loads(text)
            if "note" in line:
                history.notes.append((line["at_s"], line["note"]))
            elif "call" in line:
                history.calls.append(_parse_call(line))
            else:
                history.watches.append(_parse_watch_log(line))
    return history


def _parse_call(line: dict[str, Any]) -> Call:
    response = None
    if line["answer"] is not None:
        response = text_format.Parse(line["answer"], getattr(pb, line["answer_type"])())
    return Call(
        client=line["client"],
        member=line["member"],
        request=text_format.Parse(line["request"], getattr(pb, line["call"])()),
        invoked_s=line["invoked_s"],
        returned_s=inf if line["returned_s"] is None else line["returned_s"],
        outcome=Outcome(line["outcome"]),
        answer=response,
        error=line["error"],
    )


def _parse_watch_log(line: dict[str, Any]) -> WatchLog:
    return WatchLog(
        client=line["client"],
        member=line["member"],
        request=text_format.Parse(line["watch"], pb.WatchCreateRequest()),
        opened_s=line["opened_s"],
        responses=[
            (at_s, text_format.Parse(text, pb.WatchResponse())) for at_s, text in line["responses"]
        ],
        error=line["error"],
    )


def _one_line(message: Any) -> str:
    return text_format.MessageToString(message, as_one_line=True)
