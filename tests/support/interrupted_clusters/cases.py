"""Draws the interruption of a seed."""

import random
from dataclasses import dataclass
from enum import StrEnum
from signal import Signals


class Mode(StrEnum):
    ROOT = "root"
    ISOLATED = "rootless isolated"
    HOST_NETWORK = "rootless on the host's network"
    TRACED = "traced"


class Activity(StrEnum):
    FIRST_UP = "the first up"
    SECOND_UP = "up after down"
    RESIZE = "up --nodes"
    POD_START = "a pod's start"
    DOWN = "down"
    PURGE = "down --purge"
    NODE_FAULT = "a node fault"
    BUILD = "build"
    PYTEST = "pytest"
    TWO_COMMANDS = "two commands at once"


class Victim(StrEnum):
    COMMAND = "the command"
    GROUP = "the command's process group"
    SUPERVISOR = "the supervisor"
    SERVICE = "a service"
    SHIM = "a shim"
    HOLDER = "the network's holder"
    EVERYTHING = "every process"


class Deletion(StrEnum):
    NOTHING = "nothing"
    SOME_PATH = "a file or subtree"
    RUN = "run/"
    EVERYTHING = "the data directory"


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """One interruption, and what the user does next."""

    seed: int
    mode: Mode
    has_short_waits: bool
    has_images: bool
    nodes: int
    stores: int
    activity: Activity
    victim: Victim | None
    """None lets the activity finish, to measure it."""
    signal: Signals
    share: float
    """The instant, as a share of the activity's usual duration."""
    deletion: Deletion
    starts_again: bool
    """Whether `up` and a pod come before the final `down --purge`."""

    @property
    def flags(self) -> list[str]:
        """The flags of `up`, other than `--nodes`."""
        flags = ["--runtime=process", f"--stores={self.stores}"]
        if self.has_short_waits:
            flags.append("--no-strict")
        if self.mode is Mode.HOST_NETWORK:
            flags.append("--rootless-network=host")
        return [*flags, "--images=always" if self.has_images else "--images=never"]

    def __str__(self) -> str:
        ending = "up" if self.starts_again else "purge"
        return (
            f"seed {self.seed}: {self.mode}; {self.signal.name} to {self.victim} at"
            f" {self.share:.0%} of {self.activity}; delete {self.deletion}; {ending}"
        )


SIGNALS = (Signals.SIGKILL, Signals.SIGKILL, Signals.SIGTERM, Signals.SIGINT, Signals.SIGHUP)
DELETIONS = (*Deletion, Deletion.NOTHING, Deletion.SOME_PATH)
SHARE_MAX = 1.1


def draw(seed: int) -> Case:
    """Return the case of a seed."""
    rng = random.Random(seed)
    mode = rng.choice(list(Mode))
    has_pod_networks = mode in (Mode.ROOT, Mode.ISOLATED)
    activities = list(Activity)
    if not has_pod_networks:
        activities.remove(Activity.NODE_FAULT)
    activity = rng.choice(activities)
    has_short_waits = has_pod_networks and rng.random() < 0.15
    has_two_nodes = activity is Activity.NODE_FAULT or rng.random() < 0.25
    needs_images = has_short_waits or mode is Mode.TRACED or activity is Activity.BUILD
    return Case(
        seed=seed,
        mode=mode,
        has_short_waits=has_short_waits,
        has_images=needs_images or rng.random() < 0.5,
        nodes=2 if has_two_nodes else 1,
        stores=3 if rng.random() < 0.1 else 1,
        activity=activity,
        victim=rng.choice(_victims(mode, activity)),
        signal=rng.choice(SIGNALS),
        share=rng.uniform(0, SHARE_MAX),
        deletion=rng.choice(DELETIONS),
        starts_again=rng.random() < 0.6,
    )


def _victims(mode: Mode, activity: Activity) -> list[Victim]:
    if activity is Activity.PYTEST:  # no `down` follows, so something must survive to clean up
        return [Victim.COMMAND, Victim.GROUP]
    victims = [Victim.SUPERVISOR, Victim.SERVICE, Victim.EVERYTHING]
    if activity is not Activity.POD_START:
        victims += [Victim.COMMAND, Victim.GROUP]
    if activity is not Activity.FIRST_UP:
        victims.append(Victim.SHIM)
    if mode is Mode.ISOLATED:
        victims.append(Victim.HOLDER)
    return victims
