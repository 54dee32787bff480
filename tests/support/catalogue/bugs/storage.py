"""Data that is lost, stale, hidden or out of reach."""

import time

from .. import pod_states
from ..application import Application
from ..entry import bug

SETTLING_S = 8
"""A kubelet refreshes a new pod's volumes several times, before it waits for a minute."""


@bug(
    """
    kind: Service
    metadata: {name: db}
    ---
    kind: Pod
    metadata: {name: db}
    spec:
      volumes: [{name: data, emptyDir: {}}]  # fix
      containers:
        - readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
          volumeMounts: [{name: data, mountPath: /data}]  # fix
    """,
    symptom="No such file",
)
def data_is_in_the_container(app: Application) -> None:
    """A restarted container begins with the files of its image again."""
    app.wait_serving("db")
    app.expect_response("db", "/write/data/row")
    app.request("db", "/crash")
    app.wait_until(lambda: any(map(pod_states.has_recovered, app.pods("db"))))
    app.expect_response("db", "/read/data/row")


@bug(
    """
    kind: PersistentVolume
    metadata: {name: $NAMESPACE}
    spec:
      capacity: {storage: 1Gi}
      accessModes: [ReadWriteOnce]
      storageClassName: $NAMESPACE
      hostPath: {path: $DISK/$NAMESPACE, type: DirectoryOrCreate}
    ---
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      storageClassName: $NAMESPACE
      resources: {requests: {storage: 1Gi}}
    ---
    kind: Service
    metadata: {name: db}
    ---
    kind: Deployment
    metadata: {name: db}
    spec:
      template:
        spec:
          volumes:
            - {name: data, emptyDir: {}}  # bug
            - {name: data, persistentVolumeClaim: {claimName: data}}  # fix
          containers:
            - readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
              volumeMounts: [{name: data, mountPath: /data}]
    """,
    symptom="No such file",
)
def data_is_in_an_empty_dir(app: Application) -> None:
    """An `emptyDir` outlives a container, but not its pod."""
    app.wait_serving("db")
    app.expect_response("db", "/write/data/row")
    app.delete_pod("db")
    app.wait_serving("db")
    app.expect_response("db", "/read/data/row")


@bug(
    """
    kind: Pod
    metadata: {name: db}
    spec:
      restartPolicy: Never
      volumes: [{name: data, emptyDir: {}}]
      initContainers:
        - name: restore
          image: localhost:1/db:1
          command: [sh, -c, "busybox mkdir -p /data/db; echo saved >/data/db/row"]
          volumeMounts: &mounts
            - {name: data, mountPath: /data}  # bug
            - {name: data, mountPath: /data/db}  # fix
      containers:
        - image: localhost:1/db:1
          command: [cat, /data/db/row]
          volumeMounts: *mounts
    """,
    symptom="No such file",
)
def volume_is_mounted_above_the_image_volume(app: Application) -> None:
    """The image declares `VOLUME /data/db`, so each container gets a directory of its own there."""
    app.expect_success("db")


@bug(
    """
    kind: ConfigMap
    metadata: {name: settings}
    data: {colour: red}
    ---
    kind: Service
    metadata: {name: web}
    ---
    kind: Pod
    metadata: {name: web}
    spec:
      volumes: [{name: settings, configMap: {name: settings}}]
      containers:
        - readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
          volumeMounts:
            - {name: settings, mountPath: /settings/colour, subPath: colour}  # bug
            - {name: settings, mountPath: /settings}  # fix
    """,
    symptom="the response is 'red'",
)
def sub_path_is_never_updated(app: Application) -> None:
    """A file that is mounted with `subPath` keeps its first content."""
    app.wait_serving("web")
    app.patch("{kind: ConfigMap, metadata: {name: settings}, data: {colour: blue}}")
    time.sleep(SETTLING_S)
    app.patch("{kind: Pod, metadata: {name: web, annotations: {refresh: now}}}")
    app.expect_response("web", "/read/settings/colour", "blue")


@bug(
    """
    kind: ConfigMap
    metadata: {name: settings}
    data: {colour: red}
    ---
    kind: Service
    metadata: {name: web}
    ---
    kind: Pod
    metadata: {name: web}
    spec:
      volumes: [{name: settings, configMap: {name: settings}}]
      containers:
        - readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
          volumeMounts: [{name: settings, mountPath: /settings}]
    """,
    symptom="the response is 'red'",
)
def release_expects_new_settings_at_once(app: Application) -> None:
    """A node refreshes a ConfigMap volume only every minute or so, unless the pod changes."""
    app.wait_serving("web")
    time.sleep(SETTLING_S)
    app.patch("{kind: ConfigMap, metadata: {name: settings}, data: {colour: blue}}")
    time.sleep(SETTLING_S / 2)
    app.patch("{kind: Pod, metadata: {name: web, annotations: {refresh: now}}}  # fix")
    app.expect_response("web", "/read/settings/colour", "blue", within_s=15)


@bug(
    """
    kind: ConfigMap
    metadata: {name: settings}
    data: {colour: red}
    ---
    kind: Pod
    metadata: {name: web}
    spec:
      restartPolicy: Never
      volumes: [{name: settings, configMap: {name: settings}}]
      containers:
        - command: [sh, -c, "cat /app/web /app/colour >/dev/null"]
          volumeMounts:
            - {name: settings, mountPath: /app}  # bug
            - {name: settings, mountPath: /app/colour, subPath: colour}  # fix
    """,
    symptom="No such file",
)
def volume_hides_the_files_of_the_image(app: Application) -> None:
    """A volume replaces a directory, instead of adding files to it."""
    app.expect_success("web")


@bug(
    """
    kind: ConfigMap
    metadata: {name: settings}
    data: {colour: red}
    ---
    kind: Pod
    metadata: {name: web}
    spec:
      restartPolicy: Never
      volumes: [{name: settings, configMap: {name: settings}}]
      containers:
        - volumeMounts: [{name: settings, mountPath: /settings, readOnly: false}]
          command: [sh, -c, "echo more >>/settings/colour"]  # bug
          command: [sh, -c, "cat /settings/colour >/tmp/colour; echo more >>/tmp/colour"]  # fix
    """,
    symptom="Read-only file system",
)
def start_script_edits_a_config_map(app: Application) -> None:
    """A ConfigMap volume is read-only, whatever its mount says."""
    app.expect_success("web")


@bug(
    """
    kind: Pod
    metadata: {name: web}
    spec:
      restartPolicy: Never
      volumes: [{name: tmp, emptyDir: {}}]  # fix
      containers:
        - command: [touch, /tmp/web.pid]
          securityContext: {readOnlyRootFilesystem: true}
          volumeMounts: [{name: tmp, mountPath: /tmp}]  # fix
    """,
    symptom="Read-only file system",
)
def read_only_root_has_no_tmp(app: Application) -> None:
    """`readOnlyRootFilesystem` covers /tmp too."""
    app.expect_success("web")
