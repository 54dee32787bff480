"""Plays histories on both sides, and reports those that differ every time."""

import itertools
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack, contextmanager
from difflib import unified_diff
from pathlib import Path
from typing import Any

from . import histories, sides
from .histories import Step
from .known import is_comparable, without_known
from .sides import SYNC_S, Side
from .state import State, exhausted_types, logs_of, masked, reversed_orders, state_of
from .steps import Player

CONCURRENCY = 28
"""A history mostly waits, but the reference needs much CPU time for each container."""
POLL_S = 0.5
QUIET_S = 2.5
PATIENCE_S = 25.0
"""How long two sides that differ must both be unchanged: longer than the first backoffs."""
SETTLE_MAX_S = 150.0
ATTEMPTS = 3
LINES_MAX = 8
LINE_SIDES = {"+": "ours", "-": "the reference's"}

Differences = dict[str, str]


class Power:
    """Reboots both machines once every history that is being played waits for that."""

    def __init__(self, both: Sequence[Side]) -> None:
        self._both = both
        self._changed = threading.Condition()
        self._playing = self._waiting = self._reboots = 0

    @contextmanager
    def playing(self) -> Iterator[None]:
        with self._changed:
            self._playing += 1
        try:
            yield
        finally:
            with self._changed:
                self._playing -= 1
                self._changed.notify_all()

    def reboot(self) -> None:
        with self._changed:
            self._waiting, before = self._waiting + 1, self._reboots
            self._changed.wait_for(lambda: self._reboots > before or self._waiting == self._playing)
            if self._reboots == before:
                _on_each(Side.reboot, self._both)
                self._waiting, self._reboots = 0, before + 1
                self._changed.notify_all()


class Comparison:
    def __init__(self, ours: Side, reference: Side) -> None:
        self._both = ours, reference
        self._power = Power(self._both)
        self._names = (f"pod-{number:04}" for number in itertools.count())

    def check(self, seeds: Iterable[int], attempts: int = ATTEMPTS) -> Iterator[tuple[int, str]]:
        """Yield each seed with a report; an empty one if its history is equal in any attempt.

        A kubelet has races of its own, such as between a probe and the end of its container.
        """
        pending = {seed: histories.generate(seed)[1] for seed in seeds}
        for attempt, reboots in itertools.product(range(1, attempts + 1), (False, True)):
            with ThreadPoolExecutor(CONCURRENCY) as pool, ExitStack() as on_error:
                on_error.callback(pool.shutdown, cancel_futures=True)
                plays = {
                    pool.submit(self._play, next(self._names), history): seed
                    for seed, history in sorted(pending.items(), key=lambda x: -len(x[1]))
                    if (Step("reboot") in history) == reboots  # a reboot waits for all others
                }
                for play in as_completed(plays):
                    if not play.result() or attempt == attempts:
                        del pending[plays[play]]
                        yield plays[play], play.result()

    def _play(self, name: str, history: Sequence[Step]) -> str:
        players = [Player(side, name) for side in self._both]
        found: Differences = {}
        lines = []
        with self._power.playing():
            try:
                for step in history:
                    if not self._applies(name, step):
                        continue
                    new = self._step(name, step, players, found)
                    lines += [f"    {step.verb} {step.arguments or ''}"]
                    lines += [f"  {key}: {values}" for key, values in new.items()]
                    found |= new
                    if not all(map(_is_minor, new)):
                        break
            finally:
                _on_each(Player.discard, players)
        return "\n".join([name, *lines]) if found else ""

    def _applies(self, name: str, step: Step) -> bool:
        """Return whether a step is worth playing; a rejected pod is left as it is."""
        if not (state := state_of(self._both[1], name)):
            return True
        if state["phase"] not in ("Succeeded", "Failed"):
            return is_comparable(step.verb, self._both[1].versions[name][-1], state)
        return step.verb in ("logs", "reboot", "delete") and bool(state["conditions"])

    def _step(
        self, name: str, step: Step, players: Sequence[Player], found: Differences
    ) -> Differences:
        """Return the differences that a step adds to those `found`."""

        def perform(verb: str, *arguments: object) -> Differences:
            seen = _on_each(lambda player: getattr(player, verb)(*arguments), players)
            ours, reference = ({f"output of {verb}": [*map(masked, each)]} for each in seen)
            return _differences(ours, reference, found)

        if step.verb == "reboot":
            self._power.reboot()
        new = {} if step.verb == "reboot" else perform(step.verb, *step.arguments)
        if step.verb == "create" or self._both[1].versions[name]:
            # "Retries": the next step must not interrupt a restart
            is_slow = step.verb in ("update", "patch", "reboot") or "liveness" in step.arguments
            new |= self._settle(name, 2 * SYNC_S if is_slow else QUIET_S, found)
        return new | (perform("look") if step.verb == "update" else {})

    def _settle(self, name: str, quiet_s: float, found: Differences) -> Differences:
        """Wait until both sides are equal and quiet, or have differed for long."""
        ours, reference = self._both
        started_s = changed_s = time.monotonic()
        states: list[State] = []
        while True:
            time.sleep(POLL_S)  # the absence of changes is not an event
            before = states
            now_s = time.monotonic()
            states = [state_of(side, name) for side in self._both]
            changed_s = changed_s if states == before else now_s
            if now_s - changed_s < QUIET_S and now_s - started_s < SETTLE_MAX_S:
                continue
            dropped = tuple(
                f"event {x}" for side in self._both for x in exhausted_types(side, name)
            )
            own, theirs = ({k: x[k] for k in x if not k.startswith(dropped)} for x in states)
            is_late = now_s - changed_s > PATIENCE_S or now_s - started_s > SETTLE_MAX_S
            if not is_late and (now_s - started_s < quiet_s or _differences(own, theirs, found)):
                continue
            logs = (logs_of(side, name) for side in self._both)
            differences = _differences(own, theirs, found)
            if all(map(_is_minor, differences)):
                differences |= _differences(next(logs), next(logs), found)
            for order in reversed_orders(ours.versions[name], reference.versions[name]):
                differences[order] = "only on our side"
            if is_late or not differences:
                return differences
            time.sleep(QUIET_S)


def _differences(ours: State, reference: State, found: Differences) -> Differences:
    ours, reference = without_known(ours, reference)
    differences: Differences = {}
    for key in sorted(ours.keys() | reference.keys()):
        if (own := ours.get(key)) == (theirs := reference.get(key)):
            continue
        if isinstance(own, list) and isinstance(theirs, list):
            lines = [*unified_diff(theirs, own, n=0, lineterm="")][2:]
            changed = [each for each in lines if not each.startswith("@@")][:LINES_MAX]
            differences |= {f"{key}: {x[1:]!r}": LINE_SIDES[x[0]] for x in changed}
        else:
            differences[key] = f"ours {own!r}, the reference's {theirs!r}"
    return {key: values for key, values in differences.items() if key not in found}


def _is_minor(key: str) -> bool:
    """Return whether a history can continue after a difference."""
    return key.startswith(("log", "output", "event"))


def _on_each(work: Callable[[Any], Any], items: Sequence[object]) -> list[Any]:
    with ThreadPoolExecutor() as pool:
        return [*pool.map(work, items)]


def run(
    seeds: Iterable[int],
    directory: Path,
    report: Callable[[str], object],
    attempts: int = ATTEMPTS,
    bin: Path | None = None,
) -> int:
    """Report on each seed; return how many differ. `bin` has another `pybernetes` to compare."""
    failed = 0
    with sides.both(directory, bin) as both:
        for seed, text in Comparison(*both).check(seeds, attempts):
            verdict = f"DIFFERS in {text}" if text else "equal"
            report(f"seed {seed} ({histories.generate(seed)[0]}): {verdict}")
            failed += bool(text)
    return failed
