"""Which of a container's changes are the data of pods."""

from pybernetes.operations.in_docker.host_paths import added_paths


def test_only_the_topmost_added_paths_are_copied():
    changes = [
        "A /data",
        "A /data/db file",
        "C /tmp",
        "A /tmp/cache",
        "D /etc/motd",
        "A /usr/lib/python3/__pycache__/os.pyc",
        "A /var/lib/pybernetes",
    ]
    assert added_paths(changes) == ["/data", "/tmp/cache"]
