"""Plays one case in a sandbox. A broken promise raises AssertionError."""

import os
import random
import re
import shutil
import sys
import time
from contextlib import suppress
from pathlib import Path

from pybernetes.cluster.store_data import GUIDE
from tests.support import image_layers
from tests.support.waiting import Progress

from . import leaks
from .api import IMAGE, Api, pod
from .cases import Activity, Case, Deletion, Victim
from .shell import Command, Shell

UP_TIMEOUT_S = 40
KERNEL_DELAY_S = 10.0
"""The kernel removes the links of a deleted network namespace in the background."""
SELF_CLEANUP_S = 40.0
POLL_S = 0.002
LEAK_POLL_S = 0.1
TITLES = {
    Victim.SUPERVISOR: r"pybernetes supervise ",
    Victim.SERVICE: r"pybernetes-(store|apiserver|scheduler|controller|nodeagent|proxy) ",
    Victim.SHIM: r".*(pybernetes-shim|/shim/main\.py) ",
    Victim.HOLDER: r"pybernetes-network ",
    Victim.EVERYTHING: r"",
}
IRREPLACEABLE = re.compile(
    r"cluster\.json"
    r"|pki(/etcd)?(/(ca\.crt|ca\.key|sa\.key))?"
    r"|store-\d(\.new|/member\.json|/wal(/.*)?|/snapshots(/.*)?)?"
)
"""Without one of these, `up` may refuse to start."""
DOWN = ("pybernetes", "down")
PURGE = (*DOWN, "--purge")
DOCKERFILE = """
FROM scratch
COPY busybox /bin/
RUN ["/bin/busybox", "sleep", "0.2"]
"""
SUITE = """
import pytest

@pytest.mark.pybernetes(isolation={isolation!r}, full=False)
def test_pod(pyb):
    pyb.operator(["sh", "-c", "setsid sleep 900 & kubectl get --raw /version; exec sleep 901"])
    pyb.apply({pod!r})
    pyb.wait("pod", "web", "Ready")
"""


class Player:
    """Sets a case up, interrupts its activity, and checks what follows."""

    def __init__(self, case: Case, shell: Shell) -> None:
        self._case = case
        self._shell = shell
        self._rng = random.Random(f"details of {case.seed}")
        self._clean_host = leaks.kernel_objects()
        self._deleted = ""
        """The path that was deleted, relative to the data directory."""

    def measure(self) -> float:
        """Return how long the activity takes if nothing interrupts it."""
        self._set_up()
        started_s = time.monotonic()
        commands = self._start_activity()
        for command in commands:
            exit_code = self._shell.finish(command)
            assert exit_code == 0 or len(commands) > 1, f"{command} fails:\n{command.output}"
        if self._case.activity is Activity.POD_START:
            self._api().wait_running("second")
        return time.monotonic() - started_s

    def play(self, usual_duration_s: float) -> bool:
        """Return whether there was a victim at the instant."""
        self._set_up()
        started_s = time.monotonic()
        commands = self._start_activity()
        instant_s = started_s + self._case.share * usual_duration_s
        time.sleep(max(0, instant_s - time.monotonic()))
        has_hit = self._interrupt(commands)
        if self._case.activity is Activity.PYTEST:
            self._check_pytest(commands[0])
            return has_hit
        self._delete()
        for command in commands:
            self._shell.finish(command)
        self._delete_late_keys()
        if [command.words[:2] for command in commands] == [DOWN] and commands[0].exit_code == 0:
            self._require_down()
        if self._case.starts_again:
            self._start_again()
        self._purge()
        return has_hit

    def _up(self, nodes: int = 0) -> tuple[str, ...]:
        flags = (f"--nodes={nodes or self._case.nodes}", f"--timeout={UP_TIMEOUT_S}")
        return ("pybernetes", "up", *self._case.flags, *flags)

    def _api(self) -> Api:
        return Api(self._shell.data_dir / "kubeconfig")

    def _set_up(self) -> None:
        activity = self._case.activity
        if activity in (Activity.FIRST_UP, Activity.PYTEST):
            return
        if activity is Activity.TWO_COMMANDS and self._rng.random() < 0.5:
            return
        self._shell.run(*self._up())
        self._run_pod("first")
        if activity is Activity.SECOND_UP:
            self._shell.run(*DOWN)
            self._require_down()

    def _run_pod(self, name: str) -> None:
        if self._case.has_images:
            archive = self._shell.directory / "image.tar"
            archive.write_bytes(image_layers.archive(IMAGE, image_layers.busybox()))
            self._shell.run("pybernetes", "load", str(archive))
        api = self._api()
        api.create_pod(name)
        api.wait_running(name)
        self._shell.tell(f"the pod {name} runs")

    def _start_activity(self) -> list[Command]:
        start = self._shell.start
        match self._case.activity:
            case Activity.FIRST_UP | Activity.SECOND_UP:
                return [start(*self._up())]
            case Activity.RESIZE:
                return [start(*self._up(nodes=1 if self._case.nodes > 1 else 2))]
            case Activity.POD_START:
                self._api().create_pod("second")
                return []
            case Activity.DOWN:
                return [start(*DOWN)]
            case Activity.PURGE:
                return [start(*PURGE)]
            case Activity.NODE_FAULT:
                fault = self._rng.choice(("stop", "pause", "isolate"))
                return [start("pybernetes", "node", fault, f"node-{self._rng.randint(1, 2)}")]
            case Activity.BUILD:
                return [start("pybernetes", "build", "--tag=built", str(self._write_context()))]
            case Activity.PYTEST:
                return [start(*self._write_suite())]
            case Activity.TWO_COMMANDS:
                choices = (self._up(), self._up(), DOWN, PURGE)
                return [start(*words) for words in self._rng.sample(choices, 2)]

    def _write_context(self) -> Path:
        context = self._shell.directory / "context"
        context.mkdir()
        shutil.copy(image_layers.busybox_program(), context / "busybox")
        (context / "Dockerfile").write_text(DOCKERFILE)
        return context

    def _write_suite(self) -> tuple[str, ...]:
        """Write a user's tests, and return the command that runs them."""
        suite = self._shell.directory / "suite"
        self._shell.make_directory(suite)
        isolation = self._rng.choice(("namespace", "cluster"))
        (suite / "test_pod.py").write_text(SUITE.format(isolation=isolation, pod=pod("web")))
        plugins = ("--disable-plugin-autoload", "-ppybernetes.pytest.plugin", "-pno:cacheprovider")
        return (sys.executable, "-m", "pytest", *plugins, f"--basetemp={suite}/tmp", str(suite))

    def _interrupt(self, commands: list[Command]) -> bool:
        """Signal the victim, as soon as it exists. Return False if the commands end before that."""
        while not (pids := self._victims(commands)):
            if all(command.has_ended(within_s=POLL_S) for command in commands):
                self._shell.tell("there is no victim")
                return False
        self._shell.tell(f"{self._case.signal.name} to {pids}")
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, self._case.signal)
        return True

    def _victims(self, commands: list[Command]) -> list[int]:
        victim = self._case.victim
        assert victim is not None
        if victim in (Victim.COMMAND, Victim.GROUP):
            pids = [command.pid for command in commands if not command.has_ended()]
            return [-pid if victim is Victim.GROUP else pid for pid in pids[:1]]
        found = [each for each in leaks.processes() if re.match(TITLES[victim], each.command)]
        if found and victim is not Victim.EVERYTHING:
            found = [self._rng.choice(found)]
            self._shell.tell(f"the victim is {found[0].name}")
        return [process.pid for process in found]

    def _delete(self) -> None:
        """Delete as the user's `rm -rf` does, which fails on mounts and on other users' files."""
        data_dir = self._shell.data_dir
        match self._case.deletion:
            case Deletion.NOTHING:
                return
            case Deletion.RUN:
                path = data_dir / "run"
            case Deletion.SOME_PATH:
                path = _pick_path(data_dir, self._rng)
            case Deletion.EVERYTHING:
                path = data_dir
        self._deleted = str(path.relative_to(data_dir))
        self._shell.finish(self._shell.start("rm", "-rf", str(path)))
        if path == data_dir and (data_dir / "cluster.json").exists():
            self._deleted = "store-1"  # a running command has written the spec again
        elif path == data_dir and any(data_dir.glob("store-*/member.json")):
            self._deleted = "cluster.json"  # a starting store has written its data after `rm`

    def _delete_late_keys(self) -> None:
        """Repeat an `rm -rf` that has left only keys which were written while it ran.

        Nothing tells those from a user's copies, so no command may delete them.
        """
        data_dir = self._shell.data_dir
        left = {path.name for path in data_dir.glob("*")}
        has_only_keys = "pki" in left and left <= {"pki", "kubeconfig", "kubeconfig.partial"}
        if self._case.deletion is Deletion.EVERYTHING and has_only_keys:
            self._shell.run("rm", "-rf", str(data_dir))

    def _start_again(self) -> None:
        up = self._shell.start(*self._up())
        if self._shell.finish(up) != 0:
            assert IRREPLACEABLE.fullmatch(self._deleted), f"the next up fails:\n{up.output}"
            names_the_loss = Path(self._deleted).parts[0].removesuffix(".new") in up.output
            names_a_way_out = "down --purge" in up.output or GUIDE in up.output
            assert names_the_loss, f"up does not name {self._deleted}:\n{up.output}"
            assert names_a_way_out, f"up names no way out:\n{up.output}"
            self._purge()
            self._shell.run(*self._up())
        elif self._case.activity is Activity.NODE_FAULT:
            self._shell.run("pybernetes", "node", "heal")
        self._run_pod("last")

    def _purge(self) -> None:
        self._shell.run(*PURGE)
        self._require_down()
        left = leaks.files(self._shell.home, self._shell.temporary)
        assert not left, _listing("down --purge leaves", left)

    def _require_down(self) -> None:
        """Check that `down` has told the truth."""
        left = leaks.running()
        assert not left, _listing("down has succeeded, but leaves", left)
        progress = Progress(stall_s=KERNEL_DELAY_S)
        while left := sorted(leaks.kernel_objects() - self._clean_host):
            assert not progress.has_stalled(left), _listing("down has succeeded, but leaves", left)
            time.sleep(LEAK_POLL_S)

    def _check_pytest(self, interrupted: Command) -> None:
        self._shell.finish(interrupted)
        if self._case.starts_again:
            self._shell.run(*interrupted.words)
        progress = Progress(stall_s=SELF_CLEANUP_S)
        while left := leaks.running() or self._lifeless_leaks():
            assert not progress.has_stalled(left), _listing("pytest leaves", left)
            time.sleep(LEAK_POLL_S)

    def _lifeless_leaks(self) -> list[str]:
        files = leaks.files(self._shell.home / "none", self._shell.temporary)
        return [*sorted(leaks.kernel_objects() - self._clean_host), *files]


def _pick_path(directory: Path, rng: random.Random) -> Path:
    """Return a random path below a directory; the directory itself if it is empty or gone."""
    try:
        entries = sorted(directory.iterdir())
    except OSError:
        return directory
    if not entries:
        return directory
    path = rng.choice(entries)
    goes_deeper = path.is_dir() and not path.is_symlink() and rng.random() < 0.75
    return _pick_path(path, rng) if goes_deeper else path


def _listing(title: str, lines: list[str]) -> str:
    return "\n  ".join((f"{title}:", *lines[:12]))
