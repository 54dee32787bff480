"""`up`, `why` and `doctor` name the tracer's limits, and the way to isolated pods."""

import json
import os

import pytest

from pybernetes.machinery.host_restrictions import NAMESPACE_LIMIT
from tests.support.image_layers import archive, busybox
from tests.support.local_cluster import PYBERNETES, run
from tests.support.rootless_user import NO_USER_NAMESPACES, rootless_user

pytestmark = [pytest.mark.timeout(300), pytest.mark.needs("root", "busybox")]

WAIT_S = 120
SCRIPTS = {
    "refused": "kill -0 -1",
    "init": "echo fatal: can only run as pid 1",
    "chown": "echo chown: /data: Operation not permitted",
}


def failing(name):
    command = ["/bin/sh", "-c", f"{SCRIPTS[name]}; exit 1"]
    container = {"name": name, "image": "box:1", "command": command}
    container["securityContext"] = {"privileged": name == "init"}  # which does not help
    spec = {"containers": [container], "restartPolicy": "Never"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def test_limits_are_explained_and_the_cluster_is_told_to_restart(pyb_factory):
    with rootless_user() as user:
        user.set_subordinate_ids(0)
        user.up()
        user.load(archive("box:1", busybox()))
        user.run("down")
        up = (PYBERNETES, "up", f"--owner={os.getpid()}")
        note = run(*NO_USER_NAMESPACES, *up, prefix=user.prefix)
        assert f"because {NAMESPACE_LIMIT} && " in note
        with pyb_factory.existing(user.spec.data_dir / "kubeconfig") as cluster:
            pyb = cluster.in_namespace("default")
            for name in SCRIPTS:
                pyb.apply(failing(name))
            for name in SCRIPTS:
                pyb.wait("pod", name, lambda x: x["status"]["phase"] == "Failed", timeout_s=WAIT_S)
            pyb.settle(WAIT_S)
            (event,) = (each for each in pyb.list("events") if each["reason"] == "TracerLimit")
        refused = (
            "The tracer refused 'a signal for all processes'. The container is traced, because"
        )
        assert (event["type"], event["count"]) == ("Warning", 1)
        assert event["message"] == f"{refused} {NAMESPACE_LIMIT}"

        def why(name):
            script = '"$0" why --json "$1" || true'
            output = run("sh", "-c", script, PYBERNETES, f"pod/{name}", prefix=user.prefix)
            (finding,) = json.loads(output)["findings"]
            return finding["evidence"], finding["next"]

        evidence, step = why("refused")
        assert evidence == [f"{refused} {NAMESPACE_LIMIT.cause}."]
        assert f"all pods: {NAMESPACE_LIMIT.fix} && sudo usermod --add-subuids " in step
        assert step.endswith("pybernetes up")
        cause = f"It is not PID 1: it runs under a tracer, because {NAMESPACE_LIMIT.cause}."
        assert why("init") == ([cause], step)
        evidence, step = why("chown")
        assert (evidence, step.partition(":")[0]) == (
            [],
            "Look for the error in the container's log",
        )

        # Outside the wrapper, the restriction is gone.
        assert "this cluster started before namespaces were allowed. Fix: " in user.up()
