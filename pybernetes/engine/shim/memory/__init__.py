"""Enforces memory limits where no cgroup does, by measuring the containers' processes.

One process for each engine, the *watcher*, samples the processes of all containers that have a
limit. It kills a container that exceeds one, and the container's shim then records an OOM kill.

A *limit* is a file (`requests.Limit`). Containers whose specs name the same file share that
limit, as they would share a parent cgroup. Memory is *charged* to a container if the kernel could
not reclaim it without swap: anonymous pages, shared memory, and the files in memory volumes.

    requests.py     what shims and the engine's caller tell the watcher, and ask it
    watcher.py      the watcher's loop, which keeps to a share of one CPU
    arrivals.py     finds the host's new processes
    containers.py   keeps the processes of one container, and compares containers with limits
    readings.py     reads a process's counters
    peaks.py        infers a peak that lay between two samples. Pure.

The watcher keeps nothing that it cannot find again, except the evidence for past peaks. So it may
be replaced at any time. It outlives the engine's caller for as long as it watches a container.
"""
