"""Runs containers of the process runtime, and outlives the agent that started them.

Started by file path with a bare interpreter, so it imports only a little of the standard library.
Start with `server.py` (the fork server), `run.py` (a shim), `container.py` (setup until exec),
`root.py` and `host.py` (the file system), `confine.py` (restrictions) and `enter.py` (`kubectl
exec`).

Each run has a directory, whose `spec.json` fully describes the container:

- `mode`: `root`, `user` (root of an unprivileged user namespace: `cluster_userns`, or a new one),
  or `plain`: the host's own processes and files, without the `masked` directories.
- `traced`: a `plain` container gets its layers, mounts and users from a tracer (`traced/`). The
  layers are already assembled in `scratch/root`. It binds `pod_ip`, and records that in `ports`.
  With `high_ports`, the cluster's ports below 1024 are really 64000 higher.
- `inside_userns`: the shim is in the cluster's user namespace already. With `real_ids`, the
  container's user is one of that namespace; otherwise it is that root, under another name.
- `hidden`, `shared`, `masked`: without `layers`, the host directories that are replaced by empty
  ones, the paths inside them that stay visible, and the paths that are covered wherever they are
  visible. With `public_only`, the container can read only world-readable host files.
- `layers`: the layer directories of the root file system, topmost first; if absent, the host's
  files are used. With layers, `working_dir` and `env` default to the image's, and HOME defaults to
  the user's home directory.
- `volume_layers`: the layer directories of the pod's image volumes, which are only locked.
- `user`: as in an image config (`name`, `uid`, `uid:gid`, `name:group`), resolved in the new root.
  The pod's `uid`, `gid` and `groups` take precedence. With `strict_groups`, memberships in the
  image's /etc/group are ignored.
- `files`, `etc`: the texts of files to create, and the pod's own files to mount over them.
- `volumes`: directories that the image declares; they are writable even with a read-only root.
- `cgroups`: the `cgroup.procs` files that the container joins before anything else.
- `oom`: the file with the cgroup's OOM kill counter (memory.events, or memory.oom_control in cgroup
  v1), from which `oom_killed` in `exit.json` is set.
- `oom_score`, `capabilities` (numbers; all if absent), `seccomp` (base64-encoded BPF), `apparmor`,
  `no_new_privileges`, `privileged`, `masked_proc`, `read_only_root`, `devices`.
- `netns`, `ipcns`, `pidns`, `shm`: the paths of the pod's shared namespaces and /dev/shm.
"""
