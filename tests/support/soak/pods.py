"""The soak test's pods: probes, Jobs, hooks and image pulls. Each activity verifies its result."""

import os
import re
from collections import Counter
from functools import partial
from pathlib import Path
from typing import Any

from pybernetes.machinery import conditions
from pybernetes.machinery.resource import Json
from tests.support.waiting import until

from . import manifests, pod_server
from .api import CORE, EVENTS, PODS, Api
from .logs import INTERNAL_ERROR
from .manifests import Programs, probe
from .registry import FAULTS, FailingRegistry

JOBS = "/apis/batch/v1/namespaces/default/jobs"
PROBED_PODS = 15
PROBE_PERIOD_S = {"process": 1, "docker": 10}
JOB_PODS = {"process": 20, "docker": 5}
"""Docker needs about ten times the CPU for an exec or a pod."""
PULL_FAILURES = {"process": 1_000, "docker": 1}
"""The process runtime fails until the registry recovers. Docker retries for a minute by itself."""
PULL_ERRORS = ("ErrImagePull", "ImagePullBackOff")
IDLE = "trap exit TERM; sleep 10000000 & wait"
SUCCESSFUL_PROBES = re.compile(
    r'^prober_probe_total\{(?=.*result="successful")(?=.*pod="steady-)(.*)\} (\S+)$', re.MULTILINE
)


class Pods:
    """The pods that run for the whole test, and the activities that start others."""

    def __init__(self, api: Api, programs: Programs) -> None:
        self.probes = 0
        """The successful probes of the long-running pods since the node agent started."""
        self._api = api
        self._programs = programs
        self._steady: list[str] = []

    def prepare(self) -> None:
        """Start the long-running pods."""
        api = self._api
        programs = self._programs
        until(lambda: api.request("GET", f"{CORE}/serviceaccounts/default")[0], 200)
        readiness = probe(PROBE_PERIOD_S[programs.runtime], exec={"command": ["true"]})
        shell = programs.shell(f"seq 1000; {IDLE}", readinessProbe=readiness)
        server = programs.python(
            Path(pod_server.__file__).read_text(),
            readinessProbe=probe(grpc={"port": pod_server.PORT}),
            livenessProbe=probe(httpGet={"port": pod_server.PORT}) | {"failureThreshold": 1_000},
        )
        self._steady = [
            api.create(PODS, manifests.pod(f"steady-{number}", container))
            for number, container in enumerate([*[shell] * PROBED_PODS, server])
        ]
        for path in self._steady:
            self._wait_ready(path)

    def check_probes(self) -> None:
        """Assert that no long-running pod has restarted, and that each probe succeeds again."""
        before = self._successful_probes()

        def advanced() -> int:
            return len(self._successful_probes() - before)

        until(advanced, PROBED_PODS + 2, what="another success of each probe")
        self.probes = self._successful_probes().total()
        for path in self._steady:
            (status,) = self._api.get(path)["status"]["containerStatuses"]
            assert status["restartCount"] == 0, f"{path} has restarted: {status}"

    def run_job(self) -> None:
        """Run a Job of short pods."""
        self._complete(self._programs.shell("true"), pods=JOB_PODS[self._programs.runtime])

    def run_hooks(self) -> None:
        """Start and delete pods whose postStart and preStop hooks succeed and fail."""
        works, fails = ({"exec": {"command": [command]}} for command in ("true", "false"))
        cases = [
            ({"postStart": works, "preStop": works}, "Killing"),
            ({"postStart": works, "preStop": fails}, "FailedPreStopHook"),
            ({"postStart": fails, "preStop": {"httpGet": {"port": 1}}}, "FailedPostStartHook"),
        ]
        paths = [
            self._create("hooks", self._programs.shell(IDLE, lifecycle=hooks)) for hooks, _ in cases
        ]
        for path in paths[:-1]:
            self._wait_ready(path)
        until(lambda: self._status(paths[-1])["phase"] in ("Failed", "Succeeded"), what="a kill")
        self._api.delete(*paths)
        for path, (_, reason) in zip(paths, cases, strict=True):
            selector = f"involvedObject.name={path.rpartition('/')[2]},reason={reason}"
            until(partial(self._items, f"{EVENTS}?fieldSelector={selector}"), what=selector)

    def pull_images(self, registry: FailingRegistry) -> None:
        """Fail a running pod's pulls. After recovery it must finish, with its emptyDir intact."""
        runtime = self._programs.runtime
        mounts = [{"name": "data", "mountPath": "/shared"}]
        main = "touch /shared/kept; until [ -e /shared/done ]; do sleep 1; done"
        files = " ".join(f"/{fault}" for fault in FAULTS)
        pulled = {
            "name": "pulled",
            "image": registry.add_failing(PULL_FAILURES[runtime]),
            "args": ["sh", "-c", f"cat /shared/kept {files} > /shared/done"],
            "volumeMounts": mounts,
        }
        path = self._create(
            "pulls",
            self._programs.shell(main, volumeMounts=mounts),
            pulled,
            volumes=[{"name": "data", "emptyDir": {}}],
        )

        def has_failed() -> bool:
            states = [each["state"] for each in self._status(path).get("containerStatuses", ())]
            return any(each.get("waiting", {}).get("reason") in PULL_ERRORS for each in states)

        if runtime == "process":
            until(has_failed, what=f"a failed pull of {path}")
            registry.faults.clear()
        until(lambda: self._status(path)["phase"], "Succeeded", what=f"the success of {path}")
        self._api.delete(path)

    def delete_events(self) -> None:
        """Check and delete the Events, which would otherwise add up until their TTL of an hour."""
        for event in self._api.get(EVENTS)["items"]:
            text = f"{event['involvedObject']['name']}: {event['reason']}: {event.get('message')}"
            assert not INTERNAL_ERROR.search(text), text
        self._api.send("DELETE", EVENTS)

    def _complete(self, container: Json, *, pods: int) -> None:
        path = self._api.create(JOBS, manifests.job(_unique("job"), container, pods=pods))

        def succeeded() -> int:
            status = self._status(path)
            assert not status.get("failed"), f"a pod of {path} failed: {self._failed_pods()}"
            return int(status.get("succeeded", 0))

        until(succeeded, pods, what=f"the pods of {path}")
        self._api.delete(f"{path}?propagationPolicy=Foreground")

    def _failed_pods(self) -> list[Json]:
        pods = self._api.get(f"{PODS}?fieldSelector=status.phase=Failed&labelSelector=job-name")
        return [each["status"] for each in pods["items"]]

    def _create(self, prefix: str, *containers: Json, **more: object) -> str:
        pod = manifests.pod(_unique(prefix), *containers, restartPolicy="Never", **more)
        return self._api.create(PODS, pod)

    def _items(self, path: str) -> Any:
        return self._api.get(path)["items"]

    def _status(self, path: str) -> Any:
        return self._api.get(path).get("status", {})

    def _wait_ready(self, path: str) -> None:
        def readiness() -> object:
            status = self._status(path)
            ready = conditions.get(status.get("conditions"), "Ready") or {}
            return ready.get("status") == "True" or status.get("containerStatuses")

        until(readiness, expected=True, what=f"the readiness of {path}")

    def _successful_probes(self) -> Counter[str]:
        metrics = self._api.get("/api/v1/nodes/node-1/proxy/metrics/probes")
        return Counter({key: int(float(n)) for key, n in SUCCESSFUL_PROBES.findall(metrics)})


def _unique(prefix: str) -> str:
    return f"{prefix}-{os.urandom(4).hex()}"
