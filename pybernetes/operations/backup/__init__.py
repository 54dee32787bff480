"""Backup, restore, copies and quorum recovery. See docs/backup.md and docs/copies.md.

- A backup is one verified `archive` with the store's keys, the CAs and the settings.
- An archive replaces only one of the same kind and cluster (`ownership`).
- A restore puts a backup in the cluster's place. It starts a new epoch, which fences the former
  control-plane machines (see `machines.fencing`).
- A drill (`restore --copy`) is an independent cluster from a backup, with new CAs.
- A saved cluster (`save`) is an archive that also has volumes and images.
- A copy (`up --from`) is a new cluster from an archive of its *original*. It keeps the CAs.

Start reading at `archive`, which defines the format, with its parts and frames. The commands are in
`saving`, `restoring`, `copying` and `recovering`.
"""
