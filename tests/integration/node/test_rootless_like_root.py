"""Generated pods see and may do the same on a rootless cluster as on a root cluster.

Set ROOTLESS_SEEDS=0-200 for more pods.
"""

import os
import random
import re
import shlex
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from pybernetes.pytest import Cluster, Clusters
from tests.support.image_layers import Entry, archive, busybox, folder, layer, link
from tests.support.rootless_user import rootless_user

pytestmark = [pytest.mark.needs("root", "busybox"), pytest.mark.timeout(600)]

FIRST, LAST = map(int, os.environ.get("ROOTLESS_SEEDS", "0-7").split("-"))
WAIT_S = 120
IDS = (0, 101, 999, 1000, 65534)
APPLETS = "awk chgrp chmod chown find grep mkdir mv pidof readlink rm sort su wc"
FILES = layer(
    *(link(f"bin/{name}", "busybox") for name in APPLETS.split()),
    Entry("etc/passwd", b"root:x:0:0::/:/bin/sh\napp:x:101:101::/srv/app:/bin/sh\n"),
    Entry("etc/group", b"root:x:0:\napp:x:101:\nextra:x:55:app\n"),
    folder("tmp", 0o1777),
    folder("srv/app", 0o700, owner=101),
    Entry("srv/app/own", mode=0o600, owner=101),
    folder("srv/shared", 0o2770, owner=999),
    folder("srv/declared", 0o755, owner=1000),
)
ABOVE = layer(Entry("srv/shared/later", owner=1000), Entry("srv/app/.wh.own"))
"""Its parent directories get their owners from the layer below."""
IMAGES = {"example.com/root:1": "", "example.com/app:1": "app", "example.com/ids:1": "1000:999"}
VOLUMES: dict[str, dict[str, Any]] = {
    "disk": {"emptyDir": {}},
    "memory": {"emptyDir": {"medium": "Memory", "sizeLimit": "8Mi"}},
    "claim": {"persistentVolumeClaim": {"claimName": "data"}},
    "config": {"configMap": {"name": "data", "defaultMode": 0o640}},
    "secret": {"secret": {"secretName": "data", "defaultMode": 0o400}},
    "token": {"projected": {"sources": [{"serviceAccountToken": {"path": "sub"}}]}},
    "image": {"image": {"reference": "example.com/root:1"}},
}
WRITABLE = ("disk", "memory", "claim")
OBJECTS = """
{apiVersion: v1, kind: ConfigMap, metadata: {name: data}, data: {sub: text}}
---
{apiVersion: v1, kind: Secret, metadata: {name: data}, stringData: {sub: text}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""
OBSERVE = r"""
id; echo "$HOME"
grep -E '^(Cap|NoNewPrivs|Seccomp:)' /proc/self/status
for each in /srv /v /dev/shm; do
    find $each -maxdepth 3 -path /v/image/bin -prune -o -print 2>/dev/null
done | grep -v '/\.\.' | sort | while read -r path; do
    echo "$(stat -L -c '%n %u:%g %a' "$path" 2>&1) $([ -f "$path" ] && wc -c <"$path" | wc -l)"
done 2>&1
for each in /v/* /dev/shm; do echo "$each $(stat -f -c %T "$each")"; done
for each in ipc pid; do echo "namespace $(readlink /proc/self/ns/$each)"; done
echo "sleeping: $(pidof sleep | wc -w)"
for pid in $(pidof sleep); do kill -0 "$pid" 2>/dev/null; echo "kill: $?"; done | sort
awk '/ - cgroup2? / {print $4, $5}' /proc/self/mountinfo | sort
cat /proc/sys/kernel/shm_rmid_forced; ls /sys/class/net
"""


@pytest.fixture(scope="module")
def clusters(
    pyb_factory: Clusters, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[Cluster, Cluster]]:
    """The root cluster and the rootless one."""
    path = tmp_path_factory.mktemp("images") / "image.tar"
    with rootless_user() as user, pyb_factory.in_processes(images="always") as root:
        user.up()
        for name, image_user in IMAGES.items():
            config = {"User": image_user, "Env": ["PATH=/bin"], "Volumes": {"/srv/declared": {}}}
            path.write_bytes(archive(name, busybox(), FILES, ABOVE, **config))
            user.load(path.read_bytes())
            root.in_namespace("default").load(path)
        with pyb_factory.existing(user.spec.kubeconfig) as rootless:
            yield root, rootless


def some(rng: random.Random, **fields: Any) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if rng.random() < 0.4}


def actions(rng: random.Random, mounts: list[dict[str, Any]]) -> str:
    """Return commands that change files, and print whether they may."""
    places = ["/", "/tmp", "/dev/shm", "/srv/app", "/srv/shared", "/srv/declared"]
    places += [each["mountPath"] for each in mounts]
    places += [f"/v/{each['name']}" for each in mounts if each["name"] in WRITABLE] * 4
    commands = []
    for path in (f"{each}/{rng.choice(('a', 'b', 'sub'))}" for each in rng.sample(places, 8)):
        create = rng.choice(("mkdir", "echo text >", "su app -c 'touch $0'"))
        verbs = (
            "cat",
            "rm -r",
            "echo more >>",
            f"chown {rng.choice(IDS)}:{rng.choice(IDS)}",
            f"chgrp {rng.choice(IDS)}",
            f"chmod {rng.choice((700, 770, 775, 1777))}",
        )
        commands += [f"{create} {path}", f"{rng.choice(verbs)} {path}"]
    report = '({}) >/dev/null 2>&1; echo "$? "{} >/dev/stdout'
    return "\n".join(report.format(each, shlex.quote(each)) for each in commands)


def container(rng: random.Random, name: str, *, is_init: bool) -> tuple[dict[str, Any], str]:
    """Return a container, and the script that it runs or that is executed in it."""
    mounts = [
        {"name": each, "mountPath": f"/v/{each}", **some(rng, subPath="sub")}
        | ({"readOnly": True} if rng.random() < 0.1 else {})
        for each in rng.sample(sorted(VOLUMES), 5)
    ]
    for each in mounts:
        if each["name"] == "image" and "subPath" in each:
            each["subPath"] = "srv"
    security = some(
        rng,
        runAsUser=rng.choice((0, *IDS)),
        runAsGroup=rng.choice(IDS),
        allowPrivilegeEscalation=False,
        readOnlyRootFilesystem=rng.random() < 0.5,
        capabilities=rng.choice(({"drop": ["ALL"]}, {"drop": ["CHOWN"]}, {"add": ["NET_ADMIN"]})),
        seccompProfile={"type": "RuntimeDefault"},
    )
    script = actions(rng, mounts) + OBSERVE
    return {
        "name": name,
        "image": rng.choice(sorted(IMAGES)),
        "command": ["sh", "-c", f"{script}true".replace("$", "$$")] if is_init else ["sleep", "1d"],
        "securityContext": security,
        "volumeMounts": mounts,
    }, script


def generated(seed: int) -> tuple[dict[str, Any], dict[str, str]]:
    """Return a pod, and the script of each container."""
    rng = random.Random(seed)
    first = [container(rng, f"init-{each}", is_init=True) for each in range(rng.randrange(3))]
    main = [container(rng, name, is_init=False) for name in "ab"]
    security = some(
        rng,
        runAsUser=rng.choice(IDS),
        runAsGroup=rng.choice(IDS),
        fsGroup=rng.choice(IDS),
        supplementalGroups=rng.sample(IDS, 2),
        supplementalGroupsPolicy="Strict",
        sysctls=[{"name": "kernel.shm_rmid_forced", "value": "1"}],
    )
    spec = {
        "initContainers": [each for each, _ in first],
        "containers": [each for each, _ in main],
        "volumes": [{"name": name, **source} for name, source in VOLUMES.items()],
        "securityContext": security,
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 0,
        **some(rng, shareProcessNamespace=True),
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "pod"}, "spec": spec}
    return pod, {each["name"]: script for each, script in (*first, *main)}


def observe(cluster: Cluster, seed: int) -> list[str]:
    pod, scripts = generated(seed)
    pyb = cluster.namespace()
    lines = []
    pyb.apply(OBJECTS, pod)
    pyb.wait("pod", "pod", "Ready", timeout_s=WAIT_S)
    for name, script in scripts.items():
        if name.startswith("init"):
            output = pyb.logs("pod", container=name)
        else:
            output = pyb.exec("pod", "sh", "-c", f"{script}true", container=name)
        lines += [f"{name}: {each}" for each in output.splitlines()]
    pyb.delete("pod", "pod")
    return comparable(lines)


def comparable(lines: list[str]) -> list[str]:
    """Number the namespaces, and leave out the one difference that docs/rootless.md lists."""
    numbers: dict[str, int] = {}

    def number(match: re.Match[str]) -> str:
        # The kernel may reuse the number of an init container's own namespace.
        is_own = match[0].startswith("pid") and match.string.startswith("init")
        return "" if is_own else str(numbers.setdefault(match[0], len(numbers)))

    lines = [re.sub(r"(ipc|pid):\[\d+\]", number, each) for each in lines]
    return [re.sub(r"(/v/token(/sub)? \d+:\d+) 6\d\d", r"\1", each) for each in lines]


@pytest.mark.parametrize("seed", range(FIRST, LAST + 1))
def test_containers_see_and_may_do_the_same(clusters: tuple[Cluster, Cluster], seed: int) -> None:
    with ThreadPoolExecutor() as pool:
        as_root, rootless = pool.map(observe, clusters, (seed, seed))
    assert rootless == as_root
    assert any(each.startswith("b: uid=") for each in as_root)
