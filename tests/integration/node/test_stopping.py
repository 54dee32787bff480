"""While `down` stops the pods, they still have Services, DNS and the API server."""

import json
import os
import signal
import ssl
from contextlib import ExitStack, suppress

import pytest

from pybernetes.cluster import run_dir
from pybernetes.linux.pids import wait_gone
from tests.support import local_containerd
from tests.support.image_layers import archive, busybox
from tests.support.local_cluster import PYBERNETES, LocalCluster, run
from tests.support.requirements import require_runtime
from tests.support.rootless_user import rootless_user
from tests.support.traces import interfaces, traces
from tests.support.waiting import until

pytestmark = [
    pytest.mark.invariant,
    pytest.mark.needs("kubectl", "busybox", "root"),
    pytest.mark.timeout(300),
]

IMAGE = "localhost:1/leaver:dev"
SERVER = """
echo service >/notes/index.html; busybox httpd -p 8080 -h /notes
trap : TERM
until [ -e /notes/last ]; do sleep 0.1; done
"""
CLIENT = """
api() { printf "$HELLO" | busybox nc $KUBERNETES_SERVICE_HOST 443 | busybox od -An -N1 -tx1; }
try() { echo $(busybox wget -qO- db:8080) $(api); }
trap 'sleep 1; try >/notes/draft; busybox mv /notes/draft /notes/last; exit' TERM
while :; do try; sleep 0.5 & wait; done
"""
"""Its second lets the other node, which has no pods, finish its cleanup."""
TLS_HANDSHAKE = "16"
"""The first byte of the API server's response."""


def client_hello():
    """Return a TLS ClientHello for `printf`: busybox's own TLS is too old for the API server."""
    sent = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), sent, False, "a").do_handshake()
    return "".join(f"\\{byte:03o}" for byte in sent.read())


def manifest():
    pod = {"nodeName": "node-2", "volumes": [{"name": "notes", "emptyDir": {}}]}
    common = {"image": IMAGE, "volumeMounts": [{"name": "notes", "mountPath": "/notes"}]}
    common["env"] = [{"name": "HELLO", "value": client_hello()}]
    pod["containers"] = [
        common | {"name": name, "command": ["sh", "-c", script]}
        for name, script in {"client": CLIENT, "server": SERVER}.items()
    ]
    service = {"selector": {"app": "db"}, "ports": [{"port": 8080}]}
    metadata = {"name": "db", "labels": {"app": "db"}}
    items = [
        {"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}
        for kind, spec in {"Service": service, "Pod": pod}.items()
    ]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


@pytest.mark.parametrize(
    "kind",
    [
        "process",
        "unsupervised",
        "rootless",
        pytest.param("docker", marks=pytest.mark.docker),
        "cri",
    ],
)
def test_a_pod_that_down_stops_reaches_services_dns_and_the_api_server(kind, tmp_path):
    with ExitStack() as stack:
        home = tmp_path
        prefix = ()
        runtime = kind if kind in ("docker", "cri") else "process"
        require_runtime(runtime)
        flags = [f"--runtime={runtime}", "--images=always"]
        if kind == "rootless":
            user = stack.enter_context(rootless_user())
            home = user.home
            prefix = user.prefix
            flags = ["--full"]
        elif kind == "cri":
            socket = stack.enter_context(local_containerd.local_containerd(tmp_path / "cri"))
            flags.append(f"--cri-socket={socket}")
        elif kind == "docker":
            stack.callback(run, "docker", "rmi", "--force", IMAGE)
        cluster = LocalCluster(home / "cluster")

        def command(*arguments):
            run(PYBERNETES, *arguments, f"--data-dir={cluster.data_dir}", prefix=prefix)

        stack.callback(command, "down", "--purge")
        command("up", "--nodes=2", f"--owner={os.getpid()}", *flags)
        (file := home / "image.tar").write_bytes(archive(IMAGE, busybox(), Env=["PATH=/bin"]))
        command("load", file)
        cluster.kubectl("create", "-f-", stdin=manifest())
        until(
            lambda: cluster.kubectl("logs", "db", "-c=client", "--tail=1").strip(),
            f"service {TLS_HANDSHAKE}",
            ignoring=(AssertionError,),
        )
        spec = cluster.spec
        links = interfaces(spec)
        if kind == "unsupervised":
            supervisor = run_dir.supervisor_pid(spec.run)
            os.kill(supervisor, signal.SIGKILL)
            assert wait_gone(supervisor, 60)
        command("down")
        (note,) = spec.data_dir.glob("nodes/node-2/volumes/*/notes/last")
        assert note.read_text() == f"service {TLS_HANDSHAKE}\n"
        assert traces(spec, links) == []
