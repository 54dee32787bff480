"""The steps of a history. Each changes the real clusters and the model, and then compares them."""

import os
import re
import shutil
import traceback
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from copy import deepcopy
from dataclasses import dataclass, field, replace
from itertools import count
from pathlib import Path
from random import Random

from tests.support.image_layers import archive, busybox, layer, link
from tests.support.local_cluster import attempt

from . import files
from .clusters import TAGS, Cluster, Refused, user_of
from .files import Tree

MODES = ("root", "rootless", "traced")
STEPS = ("load", "run", "write", "save", "copy", "prune", "down", "move", "damage")
EXTRA_STEPS = 3
"""A history has every step once, and so many more."""
APPLETS = "base64 chmod chown find head ln mkdir mkfifo printf rm setsid tar wc"
START_WRITER = """
cd /data; head -c 9000000 /dev/urandom >bulk; : >.journal; : >table; mkfifo .never
loop='until [ -e .stop ]; do echo >>.journal; echo >>table; read -t 0.01 <>.never; done; rm .stop'
setsid sh -c "$loop" </dev/null >/dev/null 2>&1 &
until [ -s table ]; do sleep 0.05; done
"""
"""A daemon whose table is never ahead of its journal. `save` reads `bulk` between the two."""
STOP_WRITER = "cd /data; : >.stop; while [ -e .stop ]; do sleep 0.05; done"
END_WRITER = "cd /data; wc -l <.journal; wc -l <table; rm .journal table bulk .never"
LOST_IMAGE = re.compile(r"layers? .*(deleted|changed)")


@dataclass(frozen=True)
class Image:
    layers: tuple[bytes, ...]
    tree: Tree


@dataclass
class Model:
    """What a cluster, or its archive, must have. The keys are TAGS."""

    images: dict[str, Image] = field(default_factory=dict)
    volumes: dict[str, Tree] = field(default_factory=dict)
    running: dict[str, Image] = field(default_factory=dict)
    """The images of the containers that are known to be intact."""
    doubtful: set[str] = field(default_factory=set)
    """The images that may have to be loaded again."""
    is_up: bool = True
    is_unregistered: bool = False
    """Whether it was moved, and the image store has not been told."""
    is_exact: bool = True
    """False once its files have been under the tracer."""
    writing: str = ""
    """The volume that had a writer during the save."""


class History:
    """Up to two clusters of one user. Steps apply to the current one."""

    def __init__(self, mode: str, rng: Random, stack: ExitStack) -> None:
        self.log: list[str] = []
        self._mode = mode
        self._rng = rng
        self._stack = stack
        self._user = user_of(mode, stack)
        named = self._user.home / "data/clusters"  # a new cluster avoids the networks of those
        self._names = (named / f"cluster-{number}" for number in count())
        self._all: list[tuple[Cluster, Model]] = []
        self._archive = self._user.home / "saved.tar"
        self._saver: Cluster | None = None
        self._saved: Model | None = None
        self._images: list[Image] = []

    def play(self) -> None:
        """Play all steps, and then check every image and volume."""
        self._create(Model(), *self._user.flags, is_traced=self._mode == "traced")
        steps = [*STEPS, *self._rng.choices(STEPS, k=EXTRA_STEPS)]
        self._rng.shuffle(steps)
        for step in ("load", "run", "write", *steps):
            self._cluster, self._model = self._rng.choice(self._all)
            self.log.append(f"{step} in {self._cluster.directory.name}")
            getattr(self, step)()
        for each in self._all:
            self._cluster, self._model = each
            self.log.append(f"check {self._cluster.directory.name}")
            self._up()
            for tag in sorted(self._model.images):
                self._check(tag)

    def load(self) -> None:
        """Load a new image, which may share its lower layers and its name with another."""
        self._up()
        shell = busybox(), layer(*(link(f"bin/{name}", "busybox") for name in APPLETS.split()))
        base = self._rng.choice([Image(shell, {}), *self._images])
        tree = deepcopy(base.tree)
        added = [files.add_layer(tree, self._rng) for _ in range(1 if base.tree else 3)]
        self._images.append(image := Image((*base.layers, *added), tree))
        tag = self._rng.choice(TAGS)
        for model in self._sharing_names():
            model.images[tag] = image
        self._load(tag)

    def run(self) -> None:
        """Replace a pod."""
        self._up()
        self._model.running.pop(tag := self._tag(), None)
        self._check(tag)

    def write(self) -> None:
        """Change the files of a volume."""
        self._up()
        self._check(tag := self._tag())
        self._cluster.shell(tag, self._note(files.write(self._model.volumes[tag], self._rng)))
        self._check(tag)

    def save(self) -> None:
        """Save the cluster, beside a writer if a pod runs."""
        cluster = self._cluster
        model = self._model
        if cluster is not self._saver:  # a cluster may not replace another's archive
            self._archive.unlink(missing_ok=True)
            self._saver = cluster
        if writing := min(model.running, default=""):
            cluster.shell(writing, START_WRITER)
        try:
            cluster.run("save", self._archive)
            listed = cluster.run("images") if model.doubtful else ""
            is_complete = all(self._user.image(tag) in listed for tag in model.doubtful)
        except Refused as error:
            if not (model.doubtful and LOST_IMAGE.search(self._note(str(error)))):
                raise
            is_complete = False
        if not is_complete:
            for tag in sorted(model.doubtful):
                self._load(tag)
            cluster.run("save", self._archive)
        self._saved = replace(deepcopy(model), writing=writing, running={}, doubtful=set())
        if writing:
            cluster.shell(writing, f"{STOP_WRITER}; {END_WRITER}")
            self._check(writing)

    def copy(self) -> None:
        """Start a copy. Root's runs under the tracer half of the time."""
        if self._saved is None:
            self.save()
        assert self._saved is not None
        if len(self._all) > 1:
            cluster, _ = self._all.pop(self._rng.randrange(2))
            self._note(f"purge {cluster.directory.name}")
            cluster.purge()
        is_traced = self._mode == "traced" or (self._mode == "root" and self._rng.random() < 0.5)
        model = replace(deepcopy(self._saved), is_up=True, is_unregistered=False)
        if self._user.has_engine:  # a copy moves none of its tags
            model.images = dict(self._all[0][1].images)
        self._create(model, f"--from={self._archive}", is_traced=is_traced)
        self._check_pods()

    def prune(self) -> None:
        """Free unused layers, and sometimes unused images."""
        if self._user.has_engine:
            return
        flags = self._rng.choice(((), ("--all",)))
        self._cluster.run("images", "prune", *map(self._note, flags))
        model = self._model
        for tag, image in model.images.items():
            if flags and model.running.get(tag) != image:
                model.doubtful.add(tag)
        model.is_unregistered = False
        for _, each in self._all:
            each.doubtful.update(each.images if each.is_unregistered else ())
        for tag in sorted(model.running):
            self._check(tag)

    def down(self) -> None:
        """Stop the cluster. The next step that needs it starts it."""
        self._cluster.run("down")
        self._model.is_up = False
        self._model.running = {}

    def move(self) -> None:
        """Move the data directory, or copy it and delete the original."""
        self.down()
        cluster = self._cluster
        old = self._cluster.directory
        new = next(self._names)
        command = self._rng.choice((("mv",), ("cp", "-a")))
        self._note(f"{' '.join(command)} to {new.name}")
        assert attempt(*command, old, new).returncode == 0
        cluster.directory = new
        if self._user.has_engine:
            self._expect_refusal(cluster.up, str(old))
            cluster.directory = old
            shutil.rmtree(new) if old.exists() else new.rename(old)
            return
        if old.exists():
            # The store learns of a duplicate only from a command on it.
            replace(cluster, directory=old).purge()
            self._model.is_unregistered = True

    def damage(self) -> None:
        """Damage an archive, a volume, or the image store."""
        kinds = ("archive", "volume", *("file", "size", "layer", "store") * 2)
        kind = self._note(self._rng.choice(kinds[:2] if self._user.has_engine else kinds))
        if kind == "archive":
            return self._damage_archive()
        if kind == "volume":
            return self._damage_volume()
        store = self._user.home / ".local/share/pybernetes/images"
        victims = sorted(store.glob("layers/*/t/version"), key=Path.read_bytes)
        if kind == "store":
            attempt(*self._user.prefix, "rm", "-rf", store)  # a user cannot delete all of it
        elif victims:
            victim = self._rng.choice(victims)
            damages: dict[str, Callable[[], None]] = {
                "file": victim.unlink,
                "size": lambda: os.truncate(victim, 3),
                "layer": lambda: shutil.rmtree(victim.parents[1]),
            }
            damages[kind]()
        for _, model in self._all:
            model.doubtful = set(model.images)
            model.running = {}

    def _damage_archive(self) -> None:
        if self._saved is None:
            self.save()
        content = bytearray(self._archive.read_bytes())
        content[self._rng.randrange(len(content) // 2, len(content) * 3 // 4)] ^= 1
        (damaged := self._user.home / "damaged.tar").write_bytes(content)
        copy = replace(self._cluster, directory=next(self._names))
        self._stack.callback(copy.purge)
        self._expect_refusal(lambda: copy.up(f"--from={damaged}"), "damaged")

    def _damage_volume(self) -> None:
        self._up()
        self._check(self._tag())
        self.down()
        volume = min(self._cluster.directory.glob("nodes/*/local-volumes/*"))
        hidden = volume.rename(self._user.home / "volume")
        self._expect_refusal(
            lambda: self._cluster.run("save", self._user.home / "a.tar"), str(volume)
        )
        hidden.rename(volume)

    def _expect_refusal(self, command: Callable[[], object], cause: str) -> None:
        message = "the command has succeeded"
        try:
            command()
        except Refused as error:
            message = str(error)
        assert cause in message, f"expected a failure that names {cause!r}: {message}"

    def _create(self, model: Model, *flags: str, is_traced: bool) -> None:
        self._cluster = Cluster(self._user, next(self._names), is_traced)
        self._model = model
        self._note(f"create {self._cluster.directory.name}{', traced' * is_traced}")
        model.is_exact &= not is_traced
        self._all.append((self._cluster, model))
        self._stack.callback(self._cluster.purge)
        self._cluster.up(*flags)

    def _up(self) -> None:
        if not self._model.is_up:
            self._note("up")
            self._cluster.up()
            self._model.is_up = True
            self._model.is_unregistered = False
            self._check_pods()

    def _check_pods(self) -> None:
        """Check the pods that a start of the cluster has started."""
        model = self._model
        for tag in sorted(model.volumes):
            if self._has_started(tag):
                model.running[tag] = model.images[tag]
            self._check(tag)

    def _has_started(self, tag: str) -> bool:
        if self._cluster.starts(tag):
            return True
        assert tag in self._model.doubtful, f"the image {tag} is lost"
        self._load(tag)
        return False

    def _check(self, tag: str) -> None:
        """Compare a pod's files with the model, after starting it if necessary."""
        cluster = self._cluster
        model = self._model
        while tag not in model.running:
            self._note(f"start the pod {tag}")
            model.volumes.setdefault(tag, {"data": files.File(files.DIRECTORY, 0o777)})
            cluster.replace_pod(tag)
            if self._has_started(tag):
                model.running[tag] = model.images[tag]
        if model.writing == tag:
            model.writing = ""
            journal, table = map(int, cluster.shell(tag, END_WRITER).split())
            assert 0 <= journal - table <= 1, f"the journal has {journal} rows, the table {table}"
        found = files.parse(cluster.shell(tag, files.LIST))
        for top, tree in (("t", model.running[tag].tree), ("data", model.volumes[tag])):
            has, wants = (files.describe(x, top, is_exact=model.is_exact) for x in (found, tree))
            lines = [*(f"- {x}" for x in wants - has), *(f"+ {x}" for x in has - wants)]
            assert not lines, "\n".join([f"the pod {tag} has other files:", *sorted(lines)])

    def _load(self, tag: str) -> None:
        name = self._user.image(tag)
        layers = self._model.images[tag].layers
        (file := self._user.home / "image.tar").write_bytes(
            archive(name, *layers, Env=["PATH=/bin"])
        )
        self._note(f"load {tag}, with {len(layers)} layers")
        self._cluster.run("load", file)
        self._model.doubtful.discard(tag)

    def _sharing_names(self) -> list[Model]:
        return [model for _, model in self._all] if self._user.has_engine else [self._model]

    def _tag(self) -> str:
        return self._rng.choice(sorted(self._model.images))

    def _note(self, text: str) -> str:
        self.log.append(f"    {text.strip()}")
        return text


def run(seed: int, *, docker: bool = False, cri: bool = False) -> Counter[str]:
    """Play a history, whose seed also chooses the mode. Raises AssertionError with its steps."""
    mode = "docker" if docker else "cri" if cri else MODES[seed % len(MODES)]
    with ExitStack() as stack:
        history = History(mode, Random(seed), stack)
        try:
            history.play()
        except Exception as error:
            is_expected = isinstance(error, AssertionError | Refused)
            cause = str(error) if is_expected else traceback.format_exc()
            raise AssertionError(
                "\n".join([f"seed {seed} ({mode}):", *history.log, cause])
            ) from None
    return Counter(line.split()[0] for line in history.log if not line.startswith(" "))
