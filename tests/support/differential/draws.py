"""The random choices and operations from which the themes of histories are built."""

import random
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from .steps import COST, FINALIZER, Json, Step, pod_template

INT32_MAX = 2**31 - 1
NODES = ("$-one", "$-two")
IMAGES = ("app:1", "app:2", "app:33", "app:444", "broken:1", "pending:1")
PROPAGATIONS = ("Background", "Foreground", "Orphan")

Operation = Callable[[], Step]
Theme = tuple[list[Step], list[Operation]]
"""The first steps of a history, and the operations that its others are drawn from."""


class Draw:
    """Random choices, and the operations that several themes share."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng

    def one[T](self, *values: T) -> T:
        return self.rng.choice(values)

    def some(self, **choices: tuple[Any, ...]) -> Json:
        """Return about half of the fields, each with one of its values."""
        return {name: self.one(*values) for name, values in choices.items() if self.one(0, 1)}

    def field(self, **choices: tuple[Any, ...]) -> Json:
        name = self.one(*choices)
        return {name: self.one(*choices[name])}

    def pick(self) -> int:
        return self.rng.randrange(60)

    def delete(self, kind: str, name: str | int) -> Step:
        return Step("delete", kind, name, {"propagationPolicy": self.one(*PROPAGATIONS)})

    def workload(self, kind: str, name: str, spec: Json, app: str = "x", **pod: Any) -> Step:
        template = pod_template(app, **pod)
        spec = {"selector": {"matchLabels": {"app": app}}, "template": template, **spec}
        return Step("create", kind, name, {"spec": spec})

    def pod(self, **spec: Any) -> Step:
        name, image = self.one(("alone", "app:1"), ("alone", "broken:1"), ("web-1", "app:1"))
        template = pod_template(self.one("x", "x", "y"), image, **spec)
        template["metadata"]["annotations"][COST] = str(self.rng.randrange(9000))
        return Step("create", "Pod", name, template)

    def new_image(self, kind: str, name: str) -> Step:
        """The new template may differ from an earlier one only in a quantity's notation."""
        memory = self.one("1Gi", "1Gi", "1073741824")
        image = self.one(*IMAGES[: 2 if memory != "1Gi" else None])
        return edit(kind, name, {"template": pod_template("x", image, memory=memory)})

    def pod_accidents(self) -> list[Operation]:
        def relabel() -> Step:
            labels = self.field(app=("x", "y", None), unready=("yes", None))
            return Step("patch", "Pod", self.pick(), {"metadata": {"labels": labels}})

        return [
            relabel,
            lambda: Step("copy", "Pod", self.pick(), self.some(finalizers=([FINALIZER],))),
            lambda: Step("delete", "Pod", self.pick(), self.some(gracePeriodSeconds=(0, 5))),
            lambda: Step("exit", "Pod", self.pick(), self.one(0, 1)),
            lambda: self.one(Step("finalize", "Pod", self.pick()), Step("release")),
            lambda: Step("hold", body=self.one(True, True, False)),
        ]

    def life_cycle(self, create: Operation, kind: str) -> list[Operation]:
        """Return operations that delete the workload `web` and reuse its name."""
        return [
            create,
            lambda: self.one(*[self.delete(kind, "web")] * 3, Step("finalize", kind, "web")),
        ]

    def nodes(self) -> Theme:
        def node(name: str) -> Step:
            labels = {"pool": "$-pool", "topology.kubernetes.io/zone": name}
            ready = {"conditions": [{"type": "Ready", "status": "True"}]}
            return Step("create", "Node", name, {"metadata": {"labels": labels}, "status": ready})

        def accident() -> Step:
            name = self.one(*NODES)
            lose = Step("lose", "Node", name, True)
            back = Step("lose", "Node", name, False)
            return self.one(lose, lose, back, node(name), Step("delete", "Node", name, {}))

        untaint = [Step("lose", "Node", name, False, settles=False) for name in NODES]
        return [*(replace(node(name), settles=False) for name in NODES), *untaint], [accident]


def edit(kind: str, name: str | int, spec: Json) -> Step:
    return Step("patch", kind, name, {"spec": spec})


SERVICE_FIELDS: dict[str, tuple[Any, ...]] = {
    "selector": ({"app": "x"}, {"app": "y"}, None),
    "publishNotReadyAddresses": (True, False),
    "trafficDistribution": ("PreferClose", None),
    "ports": tuple(
        [{"name": f"port{n}", "port": 80 + n, "targetPort": each} for n, each in enumerate(targets)]
        for targets in ((8080,), ("http",), ("missing",), ("http", "missing", 9))
    ),
}


def service(draw: Draw) -> Step:
    spec = {"ports": draw.one(*SERVICE_FIELDS["ports"]), "selector": {"app": "x"}}
    return Step("create", "Service", "web", {"spec": spec | draw.some(clusterIP=("None",))})


def pvc(draw: Draw, name: str, **more: Any) -> Step:
    spec = {
        "accessModes": [draw.one("ReadWriteOnce", "ReadWriteOnce", "ReadOnlyMany")],
        "resources": {"requests": {"storage": draw.one("1Gi", "1Gi", "2Gi", "3Gi")}},
        "storageClassName": "$-class",
    }
    return Step("create", "PersistentVolumeClaim", name, {"spec": spec | more})
