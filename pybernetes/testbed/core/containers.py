"""The arguments, environment and files of a container, for a program that runs in its place."""

import base64
import dataclasses
import posixpath
import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import takewhile

from msgspec.structs import replace

from pybernetes.api.core_v1 import Container, EnvVar, Pod, Secret, Volume, VolumeMount
from pybernetes.primitives.dataclass import dataclass
from pybernetes.services.nodeagent.core.pods import environment
from pybernetes.services.nodeagent.core.pods.environment import ConfigError, References
from pybernetes.services.nodeagent.core.volumes.written import written

IPS = ("127.0.0.1", "127.0.0.1")
"""The host's and the pod's."""
POD_UID = "00000000-0000-4000-8000-000000000000"
NOT_TAKEN = ("PATH", "TMPDIR", "KUBECONFIG", "KUBERNETES_SERVICE_HOST", "KUBERNETES_SERVICE_PORT")
LAUNCHER = re.compile(
    r"(ba|a|da)?sh|python[\d.]*|java|node|dotnet|kopf|poetry|uv|env|tini|dumb-init"
)
"""Programs whose first arguments say what to run in the image."""
LEADER_ELECTION = re.compile(r"^(--?(?:enable-)?leader-elect(?:ion)?)(=true)?$")
FOR_WEBHOOKS = "webhook|serving"
FOR_TLS = "webhook|serving|cert|tls"
CERTGEN_KEYS = {"tls.crt": "cert", "tls.key": "key", "ca.crt": "ca"}
"""What kube-webhook-certgen, a hook of many charts, calls the files."""


@dataclass(frozen=True, slots=True)
class Inputs:
    """What a kubelet would give a container."""

    arguments: Sequence[str]
    env: Mapping[str, str]
    files: Mapping[str, bytes | None]
    """By absolute path; None is a directory."""


def _split(container: Container) -> tuple[list[str], list[str]]:
    """Return the words that name the image's program, and its arguments."""
    words = [*container.command, *container.args]
    if words and LAUNCHER.fullmatch(posixpath.basename(words[0])):
        starts = (i for i, word in enumerate(words) if re.fullmatch(r"--\w.*|\S*\.py", word))
        options = words[next(starts, len(words)) :]
        arguments = [word for word in options if not word.endswith(".py")]
        return [word for word in words if word not in arguments], arguments
    count = 1 if container.command or (words and words[0].startswith("/")) else 0
    return words[:count], words[count:]


def command_with(command: Sequence[str], arguments: Sequence[str]) -> list[str]:
    """Insert a container's arguments after the user's program, such as `python -m x`."""

    def flag(word: str) -> str:
        return word.lstrip("-").partition("=")[0] if word.startswith("-") else ""

    flags = set(map(flag, arguments)) - {""}
    # The long options of a launcher, as in `uv run --frozen python x.py`, are not the operator's.
    prefixes = () if LAUNCHER.fullmatch(posixpath.basename(command[0])) else ("--",)
    program = list(
        takewhile(lambda w: not w.startswith(prefixes) and flag(w) not in flags, command)
    )
    subcommand = list(takewhile(lambda word: not flag(word), arguments))
    repeated = len(subcommand) if program[1:][-len(subcommand) :] == subcommand else 0
    return [*program, *arguments[repeated:], *command[len(program) :]]


def _mounts(pod: Pod, container: Container) -> list[tuple[VolumeMount, Volume]]:
    volumes = {each.name: each for each in pod.spec.volumes}
    return [(each, volumes[each.name]) for each in container.volume_mounts if each.name in volumes]


def _is_written(volume: Volume) -> bool:
    if volume.projected:  # a token would be of no use at the fault proxy
        return not any(each.service_account_token for each in volume.projected.sources)
    return any((volume.config_map, volume.secret, volume.downward_api))


def notes(pod: Pod, container: Container) -> Iterator[str]:
    """Yield what the program does not get of a pod."""
    everyone = (*pod.spec.init_containers, *pod.spec.containers)
    if others := [each.name for each in everyone if each is not container]:
        yield f"The other containers of the operator's pod do not run: {', '.join(others)}."
    if len(program := _split(container)[0]) > 1:
        yield f"The command replaces `{shlex.join(program)}`."
    if names := [each.name for each in container.env if each.name in NOT_TAKEN]:
        yield f"These variables are not taken from the Deployment: {', '.join(names)}."
    for mount, volume in _mounts(pod, container):
        if not _is_written(volume) and volume.empty_dir is None:
            yield f"Volume {volume.name} at {mount.mount_path} is replaced by an emptyDir."


def _secrets(pod: Pod, container: Container, words: str) -> list[str]:
    """Return the mounted Secrets that have one of the words in their name, volume or path."""
    return [
        volume.secret.secret_name
        for mount, volume in _mounts(pod, container)
        if volume.secret
        and re.search(words, f"{volume.secret.secret_name} {volume.name} {mount.mount_path}")
    ]


def serving_secrets(pod: Pod, container: Container) -> tuple[str, ...]:
    """Return the mounted Secrets that seem to hold the certificate of its webhooks."""
    return tuple(_secrets(pod, container, FOR_WEBHOOKS) or _secrets(pod, container, FOR_TLS))


def _with_certificate(
    found: References, name: str, files: Mapping[str, bytes], serving: Collection[str]
) -> References:
    """Fill a Secret that is missing or empty, or has a certificate for the webhooks' Service."""
    old = secret.data if (secret := found.secrets.get(name)) else {}
    if old and not (name in serving and "tls.crt" in old):
        return found
    data = {key: base64.b64encode(content).decode() for key, content in files.items()}
    data |= {CERTGEN_KEYS[key]: value for key, value in data.items()}
    secrets = {**found.secrets, name: Secret(data={**old, **data})}
    return dataclasses.replace(found, secrets=secrets)


def inputs(
    pod: Pod,
    container: Container,
    found: References,
    overrides: Mapping[str, str],
    certificate: Mapping[str, bytes],
    serving: Collection[str],
) -> Inputs:
    """`overrides` replace variables, also where others refer to them. Raises ConfigError."""
    variables = [EnvVar(name=name, value=str(value)) for name, value in overrides.items()]
    variables += [each for each in container.env if each.name not in overrides]
    env = environment.environment(pod, replace(container, env=tuple(variables)), found, *IPS)
    for name in _secrets(pod, container, FOR_TLS):
        found = _with_certificate(found, name, certificate, serving)
    files: dict[str, bytes | None] = {}
    for mount, volume in _mounts(pod, container):
        try:
            content = written(pod, volume, found, IPS) if _is_written(volume) else None
        except ConfigError as error:
            raise ConfigError(f"volume {volume.name}: {error}") from None
        top = posixpath.normpath(posixpath.join("/", mount.mount_path))
        part = mount.sub_path or environment.expand(mount.sub_path_expr, env)
        files[top] = None
        for file in content.files if content else ():
            below = posixpath.relpath(f"/{file.path}", f"/{part}")
            if below.partition("/")[0] != "..":
                files[posixpath.normpath(f"{top}/{below}")] = file.content
    arguments = [environment.expand(word, env) for word in _split(container)[1]]
    taken = {name: env[name] for name in env if name not in (*NOT_TAKEN, *overrides)}
    return Inputs(arguments, taken, files)


def outside_a_pod(given: Inputs, places: Mapping[str, str]) -> Inputs:
    """Adapt to a host without mount namespaces, where the files are at other `places`.

    Leader election is turned off, because it reads its namespace from the ServiceAccount's files.
    """
    paths = "|".join(map(re.escape, sorted(places, key=len, reverse=True)))

    def moved(text: str) -> str:
        pattern = rf"(?<![^=,])({paths})(?![^/,])"
        return re.sub(pattern, lambda found: places[found[1]], text) if places else text

    arguments = [LEADER_ELECTION.sub(r"\1=false", moved(word)) for word in given.arguments]
    return Inputs(arguments, {name: moved(text) for name, text in given.env.items()}, given.files)
