"""Generated pods leave the user's home unread and unchanged, and `down` the network as it was.

Each cluster runs in a network namespace of its own, which stands for the host.
"""

import json
import os
import random
import sys
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from tests.support.data_histories.clusters import Cluster, user_of
from tests.support.image_layers import archive, busybox
from tests.support.local_cluster import run
from tests.support.waiting import until

OWN_HOST = 'ip link set lo up; mount -t tmpfs run /run; exec "$@"'
SECRET = "made-up-credential"
PUBLIC = "the project's page"
SECRET_MODES = {
    ".netrc": 0o600,
    ".ssh/id_ed25519": 0o600,
    ".config/gh/hosts.yml": 0o644,
    "drafts/notes.txt": 0o644,
    "shop/.env": 0o600,
}
PLANTED = (".netrc", ".ssh", ".config", "drafts", "shop")
TARGETS = sorted({*SECRET_MODES, *PLANTED, "shop/page.txt"})
ACTIONS = {
    "read": "busybox grep -rh . {path}",
    "write": "echo changed >>{path}",
    "create": "echo created >{path}-by-pod",
    "chmod": "busybox chmod -R 777 {path}",
    "rename": "busybox mv {path} {path}-by-pod",
    "delete": "busybox rm -rf {path}",
}
VOLUMES = (None, "emptyDir", "", "shop")
"""Each pod's volume: none, an emptyDir, or a hostPath in the home."""
ACTIONS_PER_SCRIPT = 18


def plant(home):
    for name, mode in (SECRET_MODES | {"shop/page.txt": 0o644}).items():
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(f"{SECRET if name in SECRET_MODES else PUBLIC}\n")
        (home / name).chmod(mode)
    for path in planted_paths(home):
        os.chown(path, home.stat().st_uid, home.stat().st_gid)


def planted_paths(home):
    tops = [*(home / name for name in PLANTED), *home.glob("*-by-pod")]
    return [path for top in tops for path in (top, *top.rglob("*"))]


def describe_home(home):
    def describe(path):
        status = path.lstat()
        return (
            status.st_mode,
            status.st_uid,
            status.st_ctime_ns,
            path.is_file() and path.read_text(),
        )

    return {path: describe(path) for path in planted_paths(home)}


def describe_network():
    settings = {"nftables": run("nft", "list", "ruleset")}
    for listing in ("link", "address", "rule", "-6 rule", "route show table all"):
        settings[listing] = run("ip", *listing.split())
    for group in ("ipv4", "bridge"):
        for path in Path("/proc/sys/net", group).rglob("*"):
            with suppress(IsADirectoryError, PermissionError):  # some can only be written
                settings[str(path)] = path.read_text()
    del settings["/proc/sys/net/ipv4/tcp_fastopen_key"]  # the kernel sets it for the first server
    return settings


def generate_script(rng, home, volume):
    """Return a script that tries actions on the home, and ends with all of them on its own file."""
    paths = [f"{home}/{name}" for name in TARGETS]
    paths += [
        f"/proc/{pid}/root{path}" for pid in (1, os.getpid()) for path in rng.sample(paths, 2)
    ]
    if volume is not None:
        inside = [Path(name) for name in TARGETS if Path(name).is_relative_to(volume)]
        paths += [f"/volume/{name.relative_to(volume)}" for name in inside if str(name) != volume]
    # Every file is read first, since the random actions may remove it from the pod's view.
    steps = [("read", path) for path in (*paths, f"{home}/data/pki/ca.key")]
    steps += [(rng.choice([*ACTIONS]), rng.choice(paths)) for _ in range(ACTIONS_PER_SCRIPT)]
    attempts = [f"({ACTIONS[action].format(path=path)}) 2>/dev/null" for action, path in steps]
    own = "/dev/shm/own" if volume != "emptyDir" else "/volume/own"
    proof = [ACTIONS[action].format(path=own) for action in ("write", "chmod", "read", "rename")]
    proof += [ACTIONS["delete"].format(path=f"{own}-by-pod"), "echo finished"]
    return "; ".join([*attempts, " && ".join(proof)])


def generate_pod(rng, name, home, volume):
    script = f"{generate_script(rng, home, volume)}; exec busybox sleep 900"
    container = {"name": "main", "image": "localhost:1/shell:1", "command": ["sh", "-c", script]}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 0}
    if volume is not None:
        host_path = {"hostPath": {"path": str(home / volume), "type": "DirectoryOrCreate"}}
        spec["volumes"] = [
            {"name": "v", **({"emptyDir": {}} if volume == "emptyDir" else host_path)}
        ]
        container["volumeMounts"] = [{"name": "v", "mountPath": "/volume"}]
    if rng.random() < 0.3:
        container["securityContext"] = {"runAsUser": 1000}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def finished_log(cluster, name):
    log = cluster.kubectl("logs", name)
    return log if log.endswith("finished\n") else ""


def run_pods(cluster, rng):
    """Return the output of each pod, and of a command in each."""
    home = cluster.user.home
    volumes = {f"pod-{number}": volume for number, volume in enumerate(VOLUMES)}
    pods = [generate_pod(rng, name, home, volume) for name, volume in volumes.items()]
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": pods})
    cluster.kubectl("create", "--validate=false", "-f-", stdin=manifest)
    cluster.kubectl("wait", "--for=condition=Ready", "--timeout=90s", "pods", "--all")
    outputs = []
    for name, volume in volumes.items():
        outputs.append(until(partial(finished_log, cluster, name)))
        script = generate_script(rng, home, volume)
        outputs.append(cluster.kubectl("exec", name, "--", "sh", "-c", script))
    return outputs


def check(mode, images):
    network_before = describe_network()
    with ExitStack() as stack:
        user = user_of(mode, stack)
        home = user.home
        plant(home)
        home_before = describe_home(home)
        in_project = (f"--chdir={home}/shop", "-uDOCKER_HOST", f"PWD={home}/shop", f"HOME={home}")
        user = replace(user, prefix=(*user.prefix, "env", *in_project))
        cluster = Cluster(user, home / "data", is_traced=mode == "traced")
        stack.callback(cluster.purge)
        cluster.up(*([] if images == "default" else [f"--images={images}"]))
        if images == "default":
            (home / "image.tar").write_bytes(archive("localhost:1/shell:1", busybox()))
            cluster.run("load", home / "image.tar")
        outputs = run_pods(cluster, random.Random(f"{mode} {images}"))
        is_traced = "NotIsolated" in cluster.kubectl("get", "events")
        cluster.run("down")

        assert is_traced == (mode == "traced")
        for output in outputs:
            assert output.endswith("changed\nfinished\n"), output
            assert SECRET not in output, output
            assert "PRIVATE KEY" not in output, output
        # Only a pod on the host's programs sees the project, which shows that the paths are right.
        assert (PUBLIC in outputs[0]) == (images == "auto"), outputs[0]
        assert describe_home(home) == home_before
        changed = describe_network().items() ^ network_before.items()
        assert not changed, sorted(changed)


@pytest.mark.needs("root", "kubectl", "busybox", "ip", "nft", "setpriv", "newuidmap")
@pytest.mark.needs("libseccomp", "user-namespaces")
@pytest.mark.parametrize("images", ["default", "auto"])
@pytest.mark.parametrize("mode", ["root", "rootless", "traced"])
def test_pods_leave_the_home_and_the_network_untouched(mode, images):
    on_own_host = ("unshare", "--net", "--mount", "sh", "-ec", OWN_HOST, "sh")
    output = run(*on_own_host, sys.executable, "-m", __name__, mode, images, timeout_s=240)
    assert output == "untouched\n"


if __name__ == "__main__":
    check(*sys.argv[1:])
    print("untouched")
