"""Runs containers of the process runtime, and outlives the agent that started them.

Started by file path with a bare interpreter: it imports the standard library only, and little.
Read `server.py` (from which each shim is forked), `run.py` (a shim), `container.py` (its container,
up to the program), `root.py` and `host.py` (its files),
`confine.py` (what it may not do) and `enter.py` (for
`kubectl exec`).

A run has a directory. Its `spec.json` says all of the container:

- `mode`: `root`, `user` (root of an unprivileged user namespace: `cluster_userns`, or a new one),
  or `plain`: the host's own processes and files, without the `masked` directories.
- `hidden`, `shared`, `masked`: without `layers`, the host's directories that are replaced by empty
  ones, what is visible inside these after all, and what is covered wherever it is visible. With
  `public_only`, the container reads only those host files that every user may read.
- `layers`: directories of an image's layers, top first, that are its root; absent: the machine's
  own files. With them `working_dir` and `env` are the image's as far as the pod has none; HOME,
  where `env` has none, is the user's.
- `user`: as in an image's configuration (`name`, `uid`, `uid:gid`, `name:group`), looked up in the
  new root. `uid`, `gid` and `groups`, which are the pod's, go before it. With `strict_groups` those
  of the image's /etc/group do not count.
- `volumes`: directories that the image declares; they can be written even if the root cannot.
- `cgroups`: files named `cgroup.procs`, into which the container writes itself before all else.
- `oom`: the file that counts what the kernel has killed there for want of memory (memory.events, or
  memory.oom_control of version 1). `exit.json` then says `oom_killed`.
- `oom_score`, `capabilities` (numbers; absent: all), `seccomp` (a program for the kernel, base64),
  `apparmor`, `no_new_privileges`, `privileged`, `masked_proc`, `read_only_root`, `devices`.
- `netns`, `ipcns`, `pidns`, `shm`: what the pod's containers share, as files and a directory.
"""
