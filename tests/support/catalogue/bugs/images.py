"""Containers that cannot start from their image. No registry is reachable."""

from ..application import Application
from ..entry import bug

NOT_PULLED = "ErrImagePull|ImagePullBackOff"
NOT_STARTED = "StartError|RunContainerError|CreateContainerError"


@bug(
    """
    kind: Pod
    metadata: {name: tool}
    spec:
      restartPolicy: Never
      containers:
        - image: localhost:1/tool:latest
          imagePullPolicy: IfNotPresent  # fix
          command: [echo, done]
    """,
    symptom=NOT_PULLED,
)
def loaded_image_is_tagged_latest(app: Application) -> None:
    """The tag `latest` implies the pull policy `Always`, and no registry has this image."""
    app.expect_success("tool")


@bug(
    """
    kind: Pod
    metadata: {name: tool}
    spec:
      restartPolicy: Never
      containers:
        - image: localhost:1/shell:v1  # bug
        - image: localhost:1/shell:1  # fix
          command: [echo, done]
    """,
    symptom=NOT_PULLED,
)
def tag_does_not_exist(app: Application) -> None:
    """The manifest names a tag that was never built."""
    app.expect_success("tool")


@bug(
    """
    kind: Pod
    metadata: {name: tool}
    spec:
      restartPolicy: Never
      containers:
        - image: localhost:1/shell:1
          command: [bash, -c, "echo done"]  # bug
          command: [sh, -c, "echo done"]  # fix
    """,
    symptom=NOT_STARTED,
)
def image_has_no_bash(app: Application) -> None:
    """The developer's machine has the command, but the small image does not."""
    app.expect_success("tool")


@bug(
    """
    kind: Pod
    metadata: {name: web}
    spec:
      restartPolicy: Never
      containers:
        - command: [--start-s=1]  # bug
        - args: [--start-s=1]  # fix
          readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
    """,
    symptom=NOT_STARTED,
)
def command_replaces_the_entrypoint(app: Application) -> None:
    """Docker Compose's `command` is `args` in a pod."""
    app.expect_ready("web")


@bug(
    """
    kind: ConfigMap
    metadata: {name: scripts}
    data: {start: "#!/bin/sh\\necho done"}
    ---
    kind: Pod
    metadata: {name: tool}
    spec:
      restartPolicy: Never
      volumes:
        - name: scripts
          configMap:
            name: scripts
            defaultMode: 0755  # fix
      containers:
        - command: [/scripts/start]
          volumeMounts: [{name: scripts, mountPath: /scripts}]
    """,
    symptom=NOT_STARTED,
)
def script_is_not_executable(app: Application) -> None:
    """The files of a ConfigMap have the mode 0644."""
    app.expect_success("tool")


@bug(
    """
    kind: Pod
    metadata: {name: tool}
    spec:
      restartPolicy: Never
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000  # fix
      containers:
        - command: [sh, -c, "echo done"]
    """,
    symptom="CreateContainerConfigError: .*runAsNonRoot",
)
def image_runs_as_root(app: Application) -> None:
    """`runAsNonRoot` checks the image's user, but does not choose another."""
    app.expect_success("tool")
