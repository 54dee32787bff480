"""Computes the arguments, environment and files that the operator's container would get.

With `--deploy`, the user's own command, such as `go run .`, runs in place of the operator's pod. It
gets these inputs from the container in the project's Deployment.
"""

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
from pybernetes.services.nodeagent.core.volumes.written import written_volume

HOST_AND_POD_IP = ("127.0.0.1", "127.0.0.1")
"""The values of `status.hostIP` and `status.podIP` in the downward API."""
POD_UID = "00000000-0000-4000-8000-000000000000"
HOST_VARIABLES = (
    "PATH",
    "TMPDIR",
    "KUBECONFIG",
    "KUBERNETES_SERVICE_HOST",
    "KUBERNETES_SERVICE_PORT",
)
"""The variables that the host or the test bed sets; the container's values are dropped."""
LAUNCHER_PATTERN = re.compile(
    r"(ba|a|da)?sh|python[\d.]*|java|node|dotnet|kopf|poetry|uv|env|tini|dumb-init"
)
"""Programs whose first arguments say what to run in the image."""
LEADER_ELECTION = re.compile(r"^(--?(?:enable-)?leader-elect(?:ion)?)(=true)?$")
"""Matches the usual flags that turn leader election on."""
# Patterns for the name, volume or path of a Secret that holds a serving certificate.
WEBHOOK_SECRET_PATTERN = "webhook|serving"
TLS_SECRET_PATTERN = "webhook|serving|cert|tls"
CERTGEN_KEYS = {"tls.crt": "cert", "tls.key": "key", "ca.crt": "ca"}
"""The names of the TLS files in Secrets from kube-webhook-certgen, which many Helm charts use."""


@dataclass(frozen=True, slots=True)
class Inputs:
    """What a kubelet would give a container."""

    arguments: Sequence[str]
    env: Mapping[str, str]
    files: Mapping[str, bytes | None]
    """The content of each file, by absolute path; None is a directory."""


def _split_command(container: Container) -> tuple[list[str], list[str]]:
    """Return the words that name the image's program, and its arguments.

    For example, `kopf run main.py --verbose` is split into `kopf run main.py` and `--verbose`.
    """
    words = [*container.command, *container.args]
    if words and LAUNCHER_PATTERN.fullmatch(posixpath.basename(words[0])):
        # The operator's own arguments begin at the first long option, or after a Python script.
        launcher_words = list(
            takewhile(lambda word: not re.fullmatch(r"--\w.*|\S*\.py", word), words)
        )
        arguments = [word for word in words[len(launcher_words) :] if not word.endswith(".py")]
        program = [word for word in words if word not in arguments]  # includes the script
        return program, arguments
    starts_with_program = container.command or (words and words[0].startswith("/"))
    if starts_with_program:
        return words[:1], words[1:]
    return [], words  # the program is the image's entrypoint


def command_with(command: Sequence[str], arguments: Sequence[str]) -> list[str]:
    """Insert a container's arguments between the user's program and the user's own flags.

    The program can have several words. For example, the command `go run . --debug` and the
    arguments `serve --port=80` give `go run . serve --port=80 --debug`.
    """
    container_flags = set(map(_flag_name, arguments)) - {""}
    is_launcher = LAUNCHER_PATTERN.fullmatch(posixpath.basename(command[0]))

    def is_part_of_program(word: str) -> bool:
        # The long options of a launcher, as in `uv run --frozen python x.py`, are its own.
        if word.startswith("--") and not is_launcher:
            return False
        return _flag_name(word) not in container_flags

    program = list(takewhile(is_part_of_program, command))
    user_flags = command[len(program) :]
    # Do not repeat a subcommand, such as `serve`, with which the user's program already ends.
    subcommand = list(takewhile(lambda word: not _flag_name(word), arguments))
    after_executable = program[1:]
    if subcommand and after_executable[-len(subcommand) :] == subcommand:
        arguments = arguments[len(subcommand) :]
    return [*program, *arguments, *user_flags]


def _flag_name(word: str) -> str:
    """Return `name` for `-name`, `--name` or `--name=value`; "" if the word is no flag."""
    if not word.startswith("-"):
        return ""
    name, _, _ = word.lstrip("-").partition("=")
    return name


def _mounts(pod: Pod, container: Container) -> list[tuple[VolumeMount, Volume]]:
    volumes = {volume.name: volume for volume in pod.spec.volumes}
    return [
        (mount, volumes[mount.name]) for mount in container.volume_mounts if mount.name in volumes
    ]


def _has_generated_files(volume: Volume) -> bool:
    """Return whether we write a volume's files from API objects, as a kubelet would."""
    if volume.projected:  # a token would be of no use at the fault proxy
        return not any(source.service_account_token for source in volume.projected.sources)
    return any((volume.config_map, volume.secret, volume.downward_api))


def omission_notes(pod: Pod, container: Container) -> Iterator[str]:
    """Yield a note for each part of the pod that the user's command does not get."""
    all_containers = (*pod.spec.init_containers, *pod.spec.containers)
    if others := [other.name for other in all_containers if other is not container]:
        yield f"The other containers of the operator's pod do not run: {', '.join(others)}."
    program, _ = _split_command(container)
    if len(program) > 1:
        yield f"The command replaces `{shlex.join(program)}`."
    if names := [variable.name for variable in container.env if variable.name in HOST_VARIABLES]:
        yield f"These variables are not taken from the Deployment: {', '.join(names)}."
    for mount, volume in _mounts(pod, container):
        if not _has_generated_files(volume) and volume.empty_dir is None:
            yield f"Volume {volume.name} at {mount.mount_path} is replaced by an emptyDir."


def _mounted_secrets(pod: Pod, container: Container, pattern: str) -> list[str]:
    """Return the names of the mounted Secrets whose name, volume or path matches a pattern."""
    return [
        volume.secret.secret_name
        for mount, volume in _mounts(pod, container)
        if volume.secret
        and re.search(pattern, f"{volume.secret.secret_name} {volume.name} {mount.mount_path}")
    ]


def serving_secrets(pod: Pod, container: Container) -> tuple[str, ...]:
    """Return the mounted Secrets that seem to hold the certificate of the operator's webhooks."""
    return tuple(
        _mounted_secrets(pod, container, WEBHOOK_SECRET_PATTERN)
        or _mounted_secrets(pod, container, TLS_SECRET_PATTERN)
    )


def _with_certificate(
    references: References,
    name: str,
    files: Mapping[str, bytes],
    serving_names: Collection[str],
) -> References:
    """Return the references with the test bed's certificate `files` in the Secret `name`.

    A Secret that has data is left alone, unless it is in `serving_names` and has a certificate.
    """
    secret = references.secrets.get(name)
    old_data = secret.data if secret else {}
    is_serving_certificate = name in serving_names and "tls.crt" in old_data
    if old_data and not is_serving_certificate:
        return references
    data = {key: base64.b64encode(content).decode() for key, content in files.items()}
    # Offer each file under both names, since the operator may expect either.
    data |= {CERTGEN_KEYS[key]: value for key, value in data.items()}
    secrets = {**references.secrets, name: Secret(data={**old_data, **data})}
    return dataclasses.replace(references, secrets=secrets)


def resolve_inputs(
    pod: Pod,
    container: Container,
    references: References,
    overrides: Mapping[str, str],
    certificate: Mapping[str, bytes],
    serving_names: Collection[str],
) -> Inputs:
    """Return what a kubelet would give the container. Raises ConfigError.

    `references` has the ConfigMaps and Secrets that the pod uses.

    `overrides` are environment variables that take precedence over the container's. They are used
    to expand `$(NAME)`, but are left out of the returned environment.

    `certificate` has the test bed's TLS files by name, such as `tls.crt`. They fill the mounted TLS
    Secrets that are missing or empty, and replace the certificate in those of `serving_names`.
    """
    variables = [EnvVar(name=name, value=str(value)) for name, value in overrides.items()]
    variables += [variable for variable in container.env if variable.name not in overrides]
    env = environment.environment(
        pod, replace(container, env=tuple(variables)), references, *HOST_AND_POD_IP
    )
    for name in _mounted_secrets(pod, container, TLS_SECRET_PATTERN):
        references = _with_certificate(references, name, certificate, serving_names)
    files = _mounted_files(pod, container, references, env)
    _, raw_arguments = _split_command(container)
    arguments = [environment.expand(word, env) for word in raw_arguments]
    kept_env = {name: env[name] for name in env if name not in (*HOST_VARIABLES, *overrides)}
    return Inputs(arguments, kept_env, files)


def _mounted_files(
    pod: Pod, container: Container, references: References, env: Mapping[str, str]
) -> dict[str, bytes | None]:
    """Return the files of the container's volumes, as in `Inputs.files`. Raises ConfigError."""
    files: dict[str, bytes | None] = {}
    for mount, volume in _mounts(pod, container):
        try:
            content = (
                written_volume(pod, volume, references, HOST_AND_POD_IP)
                if _has_generated_files(volume)
                else None
            )
        except ConfigError as error:
            raise ConfigError(f"volume {volume.name}: {error}") from None
        mount_path = posixpath.normpath(posixpath.join("/", mount.mount_path))
        sub_path = mount.sub_path or environment.expand(mount.sub_path_expr, env)
        files[mount_path] = None  # a directory, unless the subPath turns out to be a file
        if content is None:
            continue
        for file in content.files:
            relative_path = posixpath.relpath(f"/{file.path}", f"/{sub_path}")
            is_within_sub_path = relative_path.split("/")[0] != ".."
            if is_within_sub_path:
                files[posixpath.normpath(f"{mount_path}/{relative_path}")] = file.content
    return files


def outside_a_pod(original: Inputs, host_paths: Mapping[str, str]) -> Inputs:
    """Adapt the inputs to a host without mount namespaces.

    `host_paths` maps paths in the container to their places on the host. Leader election is turned
    off, because it reads its namespace from the ServiceAccount's files.
    """
    any_path = "|".join(map(re.escape, sorted(host_paths, key=len, reverse=True)))
    # A path starts a text or follows "=" or ",". It ends the text or precedes "/" or ",". So
    # `/certs` matches in `--key=/certs/tls.key`, but not in `/etc/certs` or `/certs2`.
    pattern = rf"(?<![^=,])(?:{any_path})(?![^/,])"

    def relocate(text: str) -> str:
        if not host_paths:
            return text
        return re.sub(pattern, lambda match: host_paths[match.group()], text)

    arguments = [LEADER_ELECTION.sub(r"\1=false", relocate(word)) for word in original.arguments]
    env = {name: relocate(text) for name, text in original.env.items()}
    return Inputs(arguments, env, original.files)
