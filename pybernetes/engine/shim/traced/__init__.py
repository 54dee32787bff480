"""Runs a container where the host forbids namespaces, by rewriting its system calls.

The tracer gives a program the files, user and addresses that it expects. It stops accidents, but a
program can get around it, unless the kernel has Landlock.

A seccomp filter stops a thread at each call that names a file, a user or an address, and lets all
others run at full speed. The tracer, which is the parent of the container's first process, then
answers the call itself, or changes its arguments and restores them when it returns.

The mechanism, in the order in which to read it:

    tracer.py        starts the tracer's process
    confinement.py   restricts it and the container with Landlock
    call_filter.py   chooses the calls at which a thread stops
    stops.py         handles each stop; `states.py` has its state machine
    calls/           has a handler for each call, which returns one of `actions.py`
    thread.py        reads and writes a stopped thread, with `ptrace.py` and `processors.py`

What the tracer keeps in place of the kernel:

    root.py          the mounts (`mount_points.py`), and the resolution of paths
    layers.py        the image's files, which `shared_files.py` copies on write
    files.py         the owners of files
    credentials.py   the users and capabilities of threads
    proc_files.py    the files in /proc that show all this

For the kernel, every process belongs to the *node's user* (NODE_UID), who runs the node. The owner
and mode that the container sees are in a file's *record* (`pybernetes.linux.ownership_records`).
The kernel may also be gVisor, whose ptrace differs from that of Linux in some details.

Three rules hold throughout. Everything is imported before tracing starts. A program waits while a
handler runs, so the code for `stat` and `open` avoids needless calls and objects. And each command
that enters a container has a tracer of its own, perhaps of a later release, so the files in the
scratch directory are a stored format. ADR 44 has the reasons for the design.
"""
