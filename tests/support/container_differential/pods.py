"""Generates an image's settings and a pod from a seed."""

from dataclasses import dataclass
from random import Random
from typing import Any

Json = dict[str, Any]

SPECIAL_PROGRAMS = ("effective", "permitted", "setuid", "setgid", "private")
"""The copies of `report` with file capabilities or an unusual mode."""
BROKEN_PROGRAMS = ("missing", "not-executable", "with-crlf", "without-format", "/etc")
DIRECTORIES = ("/root", "/home/app", "/new/deep", "/data/src", "/mnt/a/src", "/mnt/a", "/var/run/x")
MOUNT_PATHS = ("/mnt/a", "/mnt/a/b", "/mnt/c/d/", "/data", "/data/db", "/var/run/v", "/tmp", "/etc")
ADDED = ("NET_ADMIN", "NET_RAW", "SYS_ADMIN", "SYS_PTRACE", "SYS_TIME", "SYS_NICE", "SYSLOG", "BPF")
DROPPED = (["ALL"], ["ALL"], ["NET_RAW"], ["DAC_OVERRIDE", "SYS_CHROOT"], ["SETUID", "SETPCAP"])
LINE_BYTES = 16 << 10
"""The length at which a runtime splits a line of the log."""
LINE_LENGTHS = (0, 1, 80, 4095, 4096, LINE_BYTES - 1, LINE_BYTES, LINE_BYTES + 1, 2 * LINE_BYTES)
SETTINGS = {"key": "value", "passwd": "other:x:1000:3000::/home/other:/bin/sh\n"}
SHARED_OBJECTS = [
    {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": SETTINGS},
    {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "keys"}, "stringData": SETTINGS},
]


@dataclass(frozen=True)
class Case:
    """A pod, whose container `main` reports, and the settings of its image."""

    name: str
    image_config: Json
    spec: Json

    @property
    def container(self) -> Json:
        container: Json = self.spec["containers"][0]
        return container

    @property
    def image(self) -> str:
        return str(self.container["image"])

    def objects(self) -> list[Json]:
        """Return the pod, and its PVC if it has one."""
        head = {"apiVersion": "v1", "metadata": {"name": self.name}}
        objects = [{**head, "kind": "Pod", "spec": self.spec}]
        if any("persistentVolumeClaim" in volume for volume in self.spec["volumes"]):
            claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1M"}}}
            objects.insert(0, {**head, "kind": "PersistentVolumeClaim", "spec": claim})
        return objects


def generate(seed: int) -> Case:
    rng = Random(seed)
    name = f"seed-{seed}"
    image = {"image": f"localhost:1/report:{seed}", "imagePullPolicy": "Never"}
    probe = {"exec": {"command": ["/bin/report", "probe"]}, "periodSeconds": 1}
    container = {
        **image,
        "name": "main",
        "startupProbe": {**probe, "timeoutSeconds": 60},
        "securityContext": _container_context(rng),
        "volumeMounts": [],
        **_some(rng, 0.3, workingDir=DIRECTORIES, stdin=[True], tty=[True]),
        **_some(rng, 0.3, env=[[{"name": "HOME", "value": home}] for home in ("", "/tmp/é")]),
    }
    spec = {
        "containers": [container],
        "securityContext": _pod_context(rng),
        "volumes": [],
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 0,
        **_some(rng, 0.15, shareProcessNamespace=[True], automountServiceAccountToken=[False]),
    }
    if rng.random() < 0.3:
        spec["initContainers"] = [{**image, **_logger(rng)}]
    case = Case(name, _image_config(rng), spec)
    _add_command(rng, case)
    _add_volumes(rng, case)
    return case


def _some(rng: Random, chance: float, **choices: Any) -> Json:
    """Return each field with this chance, and then with one of its choices."""
    return {field: rng.choice(values) for field, values in choices.items() if rng.random() < chance}


def _image_config(rng: Random) -> Json:
    return _some(
        rng,
        0.4,
        User=["app", "app", "alias", "homeless", "1000", "4321", "1000:55", "app:logs", "root"],
        WorkingDir=DIRECTORIES,
        Env=[["PATH=/missing:/bin"], ["HOME=/data", "TERM=vt100"], ["HOSTNAME=image", "A=b=c"]],
        Volumes=[{"/data": {}}, {"/new": {}}, {"/run": {}, "/home/app": {}}],
    )


def _pod_context(rng: Random) -> Json:
    return _some(
        rng,
        0.3,
        runAsUser=[0, 1000, 1500, 2000],
        runAsGroup=[0, 55, 3000],
        fsGroup=[1001, 4000],
        supplementalGroups=[[55], [0, 5000, 5001]],
        seccompProfile=[{"type": "RuntimeDefault"}],
    )


def _container_context(rng: Random) -> Json:
    context = _some(rng, 0.25, runAsUser=[1000, 2000], readOnlyRootFilesystem=[True])
    if rng.random() < 0.08:
        return {**context, "privileged": True}
    capabilities = _some(rng, 0.4, add=[rng.sample(ADDED, k=3)], drop=DROPPED)
    escalation = _some(rng, 0.4, allowPrivilegeEscalation=[False])
    return {**context, **escalation, "capabilities": capabilities}


def _logger(rng: Random) -> Json:
    """Return a container that writes lines around the limits of the log's format."""
    ends = [*rng.choices(["\n", "\n", "\r\n", "\r"], k=8), rng.choice(["", "\n"])]
    lines = [f"{rng.choice(LINE_LENGTHS)}:{end}" for end in ends]
    command = ["/bin/report", "log", *lines]
    return {"name": "logger", "command": command, **_some(rng, 0.2, tty=[True])}


def _add_command(rng: Random, case: Case) -> None:
    kinds = ["report", f"report-{rng.choice(SPECIAL_PROGRAMS)}", rng.choice(BROKEN_PROGRAMS)]
    (program,) = rng.choices(kinds, weights=[9, 10, 1])
    match rng.randrange(4):
        case 0:
            case.image_config.update(Entrypoint=[program], Cmd=["main", "of the image"])
        case 1:
            case.image_config.update(Entrypoint=[program], Cmd=["replaced"])
            case.container.update(args=["main", "", "é"])
        case 2:
            case.image_config.update(Entrypoint=rng.choice([[], [""]]), Cmd=[program, "main"])
        case 3:
            case.image_config.update(Entrypoint=["replaced"], Cmd=["replaced"])
            case.container.update(command=[program, "main"])


def _add_volumes(rng: Random, case: Case) -> None:
    nested_item = {"key": "key", "path": "sub/key", "mode": 0o400}
    writable: list[Json] = [
        {"emptyDir": {}},
        {"emptyDir": {}},
        {"emptyDir": {"medium": "Memory"}},
        {"persistentVolumeClaim": {"claimName": case.name}},
    ]
    written: list[Json] = [
        {"configMap": {"name": "settings", **_some(rng, 0.5, items=[[nested_item]])}},
        {"secret": {"secretName": "keys", **_some(rng, 0.5, defaultMode=[0o440])}},
    ]
    count = rng.randrange(4)
    sources = rng.sample(writable + written, count)
    for path, source in zip(rng.sample(MOUNT_PATHS, count), sources, strict=True):
        options = _some(rng, 0.2, readOnly=[True], subPath=["sub/path"])
        _mount(case, path, source, options if source in writable else {})
    if rng.random() < 0.15:
        path = rng.choice(["/etc/passwd", "/etc/hosts", "/mnt/file"])
        _mount(case, path, {"configMap": {"name": "settings"}}, {"subPath": "passwd"})
    if rng.random() < 0.1:
        _mount(case, "/mnt/random", {"hostPath": {"path": "/dev/urandom"}}, {})


def _mount(case: Case, path: str, source: Json, options: Json) -> None:
    name = f"volume-{len(case.spec['volumes'])}"
    case.spec["volumes"].append({"name": name, **source})
    case.container["volumeMounts"].append({"name": name, "mountPath": path, **options})
