"""Generates a pod, and the steps that happen to it.

Each seed has a theme, whose features it always has; it gets those of the others by chance.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from random import Random
from typing import Any

from .images import CONFIGURED, MISSING, PLAIN

Json = dict[str, Any]
NAME = "$NAME"
"""Stands for the name of the pod, its ConfigMap and its Secret."""
OTHER_THEME_CHANCE = 0.15
WORDS = (
    "$(A)",
    "$(B)",
    "$(UNSET)",
    "$$(A)",
    "$$$(A)",
    "$$",
    "$",
    "$(",
    "$()",
    ")",
    "$A",
    "a é",
    "$(seq $(A))",
    "$(( $$ + 1 ))",
    "$(A)$(B)",
    "$(FROM_IMAGE)",
    "$(key)",
    "$(HOSTNAME)",
)
DATA = {"key": "value", "other": "two\nlines\n", "with-dash.txt": ""}
STREAMS = ("exec", "exec", "cp", "port-forward", "port-forward", "logs", "debug")


@dataclass(frozen=True)
class Step:
    """A function of `steps.py`, with its arguments."""

    verb: str
    arguments: tuple[Any, ...] = ()


class Draft:
    """A history that is being generated. Each theme is a method."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.spec: Json = {"terminationGracePeriodSeconds": self.pick(0, 1, 3, 3, 3)}
        self.steps: list[Step] = []
        self.opening: list[Step] = []
        """The steps that let the containers start, in their order."""
        self.has_references = True
        self.main = self.add("containers", "main")

    def pick(self, *choices: Any) -> Any:
        return self.random.choice(choices)

    def some(self, *choices: Any) -> list[Any]:
        return self.random.sample(choices, self.random.randint(1, min(3, len(choices))))

    def then(self, verb: str, *arguments: Any) -> None:
        self.steps.append(Step(verb, arguments))

    def all(self) -> list[Json]:
        return [*self.spec.get("initContainers", ()), *self.spec["containers"]]

    def add(self, kind: str, name: str) -> Json:
        port = 8000 + len(self.spec.get("initContainers", []) + self.spec.get("containers", []))
        container: Json = {"name": name, "image": PLAIN, "ports": [{"containerPort": port}]}
        container["ports"][0]["name"] = name
        self.spec.setdefault(kind, []).append(container)
        set_env(container, ME=name, PORT=port, ON_STOP=self.pick(0, 0, 7, ""))
        set_env(container, MESSAGE=self.pick("", "bye"))
        return container

    def mount(self, container: Json, source: Json, **options: Any) -> str:
        name = f"v{len(self.spec.setdefault('volumes', []))}"
        self.spec["volumes"].append({"name": name, **source})
        mount = {"name": name, "mountPath": f"/mnt/{name}", **options}
        container.setdefault("volumeMounts", []).append(mount)
        return str(mount["mountPath"])

    def commands(self) -> None:
        def text() -> str:
            return self.random.choice(("", " ")).join(self.some(*WORDS))

        self.main["image"] = self.pick(PLAIN, CONFIGURED)
        if self.pick(True, False) or self.main["image"] == PLAIN:
            self.main["command"] = [self.pick("app", "/bin/app"), text()]
        self.main["args"] = [text() for _ in range(self.pick(0, 2, 5, 5))]
        self.main["workingDir"] = self.pick("", "", "/tmp", "/new/directory")
        for name in self.some("A", "B", "A"):
            set_env(self.main, **{name: text()})

    def environment(self) -> None:
        key = {"name": NAME, "key": self.pick("key", "other", "absent"), "optional": True}
        fields = ("metadata.name", "spec.nodeName", "status.podIP", "metadata.labels['app']")
        resource = self.pick("limits.memory", "requests.cpu", "requests.memory")
        self.main["resources"] = {"limits": {"memory": "64Mi"}, "requests": {"cpu": "1m"}}
        for source in self.some(
            {"configMapKeyRef": key},
            {"secretKeyRef": key},
            {"fieldRef": {"fieldPath": self.pick(*fields)}},
            {"resourceFieldRef": {"resource": resource, "divisor": "1"}},
        ):
            self.main["env"].append({"name": self.pick("A", "B", "HOME"), "valueFrom": source})
        reference = self.pick("configMapRef", "secretRef")
        self.main["envFrom"] = [{"prefix": self.pick("", "P_"), reference: {"name": NAME}}]
        aliases = [{"ip": "192.0.2.1", "hostnames": ["one", "two"]}]
        dns = {"nameservers": ["192.0.2.53"], "searches": ["example.com"]}
        for each in self.some(
            {"hostname": "host"},
            {"subdomain": "domain"},
            {"hostAliases": aliases},
            {"subdomain": "domain", "setHostnameAsFQDN": True},
            {"dnsConfig": dns},
            {"dnsPolicy": "None", "dnsConfig": dns},
            {"shareProcessNamespace": True},
            {"automountServiceAccountToken": False},
        ):
            self.spec |= each

    def volumes(self) -> None:
        mode = self.pick({}, {"defaultMode": 0o400}, {"defaultMode": 0o755})
        items = self.pick({}, {"items": [{"key": "key", "path": "deep/er", "mode": 0o640}]})
        labels = {"items": [{"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}
        projected = [{"configMap": {"name": NAME, **items}}, {"downwardAPI": labels}]
        config_map = {"configMap": {"name": NAME}}
        top = self.mount(self.main, {"configMap": {"name": NAME, **mode}})
        for source, options in self.some(
            (config_map, {"subPath": "key"}),
            (config_map, {"mountPath": f"{top}/nested"}),
            ({"configMap": {"name": "absent", "optional": True}}, {}),
            ({"secret": {"secretName": NAME, **mode, **items}}, {}),
            ({"downwardAPI": labels | mode}, {}),
            ({"projected": {"sources": projected, **mode}}, {}),
            (
                {"emptyDir": self.pick({}, {"medium": "Memory"})},
                {"readOnly": self.pick(True, False)},
            ),
            ({"emptyDir": {}}, self.pick({"subPath": "a/b"}, {"subPathExpr": "$(ME)"})),
        ):
            paths = [each["mountPath"] for each in self.main["volumeMounts"]]
            if options.get("mountPath") not in paths:
                self.mount(self.main, source, **options)
        added = {"nested": "hidden", "zzz": "after it"}
        self.then("update", self.pick({"key": "new"}, {"other": None}, added, added))

    def users(self) -> None:
        self.main["image"] = self.pick(PLAIN, CONFIGURED)
        self.mount(self.main, self.pick({"emptyDir": {}}, {"secret": {"secretName": NAME}}))
        self.spec["securityContext"] = dict(
            self.some(
                ("runAsUser", self.pick(1000, 1234)),
                ("runAsGroup", 3000),
                ("fsGroup", 2000),
                ("supplementalGroups", [4000]),
                ("seccompProfile", {"type": "RuntimeDefault"}),
            )
        )
        if "runAsGroup" in self.spec["securityContext"]:  # or containerd 1.6 refuses the sandbox
            self.spec["securityContext"].setdefault("runAsUser", 0)
        capabilities = self.pick({"drop": ["ALL"]}, {"add": ["NET_ADMIN"], "drop": ["CHOWN"]})
        self.main["securityContext"] = dict(
            self.some(
                ("runAsUser", self.pick(0, 1000)),
                ("runAsGroup", 55),
                ("runAsNonRoot", True),
                ("readOnlyRootFilesystem", True),
                ("allowPrivilegeEscalation", False),
                ("capabilities", capabilities),
            )
        )

    def probes(self) -> None:
        container = self.pick(*self.spec["containers"])
        name = container["name"]
        for kind in sorted(self.some("startup", "readiness", "liveness"), reverse=True):
            probe: Json = {"periodSeconds": 2, "timeoutSeconds": 20}
            container[f"{kind}Probe"] = probe
            if kind == "liveness":  # it fails once, so that the next run is healthy
                command = ["sh", "-c", f"! rm /dev/shm/{name}.{kind}"]
                probe |= {"exec": {"command": command}, "failureThreshold": 1}
                self.then("touch", name, kind)
                continue
            http = {"path": f"/{name}.{kind}", "port": self.pick(name, port_of(container))}
            command = ["test", "-e", f"/dev/shm/{name}.{kind}"]
            probe |= self.pick({"httpGet": http}, {"exec": {"command": command}})
            probe["failureThreshold"] = 1000 if kind == "startup" else 1
            self.then("touch", name, kind)
            if kind == "readiness" and self.pick(True, False):
                self.then("remove", name, kind)

    def hooks(self) -> None:
        def hook() -> Json:
            script = self.pick("touch /dev/shm/$ME.hook", "touch /dev/shm/$ME.hook", "exit 1")
            return {"exec": {"command": ["sh", "-c", f"sleep 1; {script}"]}}

        for name in self.some("postStart", "preStop"):
            # a postStart hook that fails at once would race with the program's signal handler
            odd = {"exec": {"command": ["absent"]}} if name == "preStop" else hook()
            choices = (hook(), hook(), {"sleep": {"seconds": 1}}, odd)
            self.main.setdefault("lifecycle", {})[name] = self.pick(*choices)
        self.spec["terminationGracePeriodSeconds"] = 6

    def sidecars(self) -> None:
        for name in (f"init-{number}" for number in range(self.pick(1, 2, 3))):
            container = self.add("initContainers", name)
            if self.pick(True, False) or name == "init-0":
                container["restartPolicy"] = "Always"
                if self.pick(True, True, False):
                    http = {"path": f"/{name}.startup", "port": name}
                    container["startupProbe"] = {"httpGet": http, "periodSeconds": 2}
                    container["startupProbe"]["failureThreshold"] = 1000
                    self.opening.append(Step("touch", (name, "startup")))
                if self.pick(True, False, False):
                    self.then("finish", name, self.pick(0, 1))
            elif self.pick(True, False):
                set_env(container, EXIT=0)
            else:
                codes = self.pick((0,), (0,), (2, 0))
                self.opening += [Step("finish", (name, code)) for code in codes]

    def restarts(self) -> None:
        self.spec["restartPolicy"] = self.pick("Always", "OnFailure", "Never")
        if self.pick(True, False):
            self.add("containers", "second")
        if self.pick(True, False, False):
            self.main["terminationMessagePolicy"] = "FallbackToLogsOnError"
        for _ in range(self.pick(1, 2, 2)):
            self.then(
                "finish", self.pick(*self.spec["containers"])["name"], self.pick(0, 0, 1, 137)
            )
        if self.pick(True, False, False):
            self.then("patch", {"containers": [{"name": "main", "image": CONFIGURED}]})

    def failures(self) -> None:
        self.spec["restartPolicy"] = self.pick("Always", "OnFailure", "Never", "Never")
        container = self.pick(*self.all(), self.add("initContainers", "first"), self.main)
        set_env(self.spec["initContainers"][-1], EXIT=0)
        key = {"name": "A", "valueFrom": {"secretKeyRef": {"name": NAME, "key": "absent"}}}
        changes: list[Json] = [
            {"command": ["absent"]},
            {"command": ["/etc/passwd"]},
            {"command": ["false"]},
            {"image": MISSING},
            {"image": MISSING, "imagePullPolicy": "Never"},
            {"image": "A"},
            {"env": [key]},
            {"envFrom": [{"configMapRef": {"name": "absent"}}]},
            {"resources": {"requests": {"cpu": "999"}}},
            {"workingDir": "/etc/passwd"},
            {"securityContext": {"runAsNonRoot": True}},
        ]
        match self.pick(
            *changes, "references", "references", "references", "node", "host", "unused"
        ):
            case "references":
                self.has_references = False
                if self.pick(True, True, False):
                    self.mount(container, {"configMap": {"name": NAME}})
                else:
                    container["envFrom"] = [{"configMapRef": {"name": NAME}}]
                self.opening.insert(0, Step("create_references"))
            case "node":
                self.spec["nodeSelector"] = {"absent": "label"}
            case "host":
                self.mount(container, {"hostPath": {"path": "/absent", "type": "Directory"}})
            case "unused":
                self.mount({}, {"secret": {"secretName": "absent"}})
            case change:
                container |= change

    def deadlines(self) -> None:
        self.spec["restartPolicy"] = self.pick("Always", "Never")
        if self.opening and self.pick(True, False):
            self.opening.clear()
        self.then("patch", {"activeDeadlineSeconds": 1})

    def streams(self) -> None:
        if self.pick(True, False, False):
            self.main |= {"stdin": True, "stdinOnce": self.pick(True, False)}
            set_env(self.main, ECHOES=1)
            self.then("attach")
        for verb in self.some(*STREAMS):
            self.then(verb.replace("-", "_"), self.random.randrange(1000))

    def reboots(self) -> None:
        self.spec.setdefault("restartPolicy", self.pick("Always", "Always", "OnFailure", "Never"))
        if "initContainers" not in self.spec and self.pick(True, True, False):
            self.sidecars()
        self.steps += [Step("reboot"), *(x for x in self.opening if x.verb != "create_references")]


THEMES: dict[str, Callable[[Draft], None]] = {
    each.__name__: each
    for each in (
        Draft.sidecars,
        Draft.commands,
        Draft.environment,
        Draft.volumes,
        Draft.users,
        Draft.hooks,
        Draft.streams,
        Draft.probes,
        Draft.restarts,
        Draft.failures,
        Draft.reboots,
        Draft.deadlines,
    )
}


def set_env(container: Json, **values: object) -> None:
    variables = [{"name": name, "value": str(value)} for name, value in values.items()]
    container.setdefault("env", []).extend(variables)


def port_of(container: Json) -> int:
    return int(container["ports"][0]["containerPort"])


def generate(seed: int) -> tuple[str, list[Step]]:
    """Return a seed's theme and its history."""
    draft = Draft(seed)
    theme = [*THEMES][seed % len(THEMES)]
    for name, add in THEMES.items():
        if name == theme or draft.random.random() < OTHER_THEME_CHANCE:
            add(draft)
    return theme, [*_steps(draft)]


def _steps(draft: Draft) -> Iterator[Step]:
    if draft.has_references:
        yield Step("create_references")
    yield Step("create", (draft.spec,))
    yield from (*draft.opening, *draft.steps)
    yield Step("delete")
