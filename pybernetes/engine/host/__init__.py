"""The host's users, restrictions and directories, as images and containers need them.

What this process may do:

- `privileges`: whether it is root, and `user_namespace`: whether only in a rootless cluster
- `restrictions`: why the host forbids namespaces

Who owns a container's files:

- `owner_keeping`: whether owners are real, or only recorded for traced containers
- `volume_owners` and `recorded_volumes`: which of the two a PV has, and conversion between them

Work on directories:

- `tree_stream`: a tree as a stream, which `tree_reader` makes and `tree_writer` turns into files
- `recorded_stream`: converts the owners in such a stream
- `container_files`: reaches the files of every container user, through the program `file_worker`
- `directory_locks` and `usage`: locks and disk usage
"""
