"""The container engine: it stores images and runs containers, and knows nothing about pods.

How a container starts:

1. `images` pulls or loads an image, and unpacks each layer once into a store that clusters share.
2. The caller describes the container in a `spec.Spec`, and `client.Engine.create` writes that into
   the container's directory. All of a container's state is there (`container.Container`).
3. `Engine.start` asks the fork server (`shim/server.py`) for a *shim* (`shim/run.py`): a small
   process that supervises this one container.
4. The shim launches the container's first process, and records the start.
5. That process takes the steps of `shim/setup/steps.py`: it joins its cgroups and namespaces,
   builds its root, takes its user and restrictions, and executes its program.
6. From then on the shim only copies the output to the log and to attached clients. At the exit it
   kills what is left, and records the exit code.

The shim outlives its caller. A restarted caller finds the container again by its directory. For
`Engine.exec`, a new process enters a running container by the same steps (`shim/enter.py`).

Where no cgroup limits a container's memory, one process measures it (`shim/memory`).

A spec has one of four modes (`spec.Mode`):

    mode    needs            namespaces  image and volumes         its user is
    root    root             yes         overlay, bind mounts      a user of the host
    user    user namespaces  yes         overlay, bind mounts      a subordinate ID, or the caller
    traced  ptrace           no          imitated (`shim/traced`)  the caller, shown as another
    plain   Landlock         no          none                      the caller; for root, any user

Without an image, a container runs on the host's files, less those that its spec hides. A traced
container's files cannot have real owners, so theirs are *recorded* (`host/owner_keeping.py`).

`shim`, `spec`, `images/unpack.py` and `layer_stack.py` run on a *bare interpreter*
(`python -I -S`). They import only a little of the standard library, and modules of
`pybernetes.linux` that keep to the same rule.

Of the other packages, `core` has logic without I/O, `host` has the directories, users and
restrictions of the machine, and `builder` makes images from Dockerfiles.
"""
