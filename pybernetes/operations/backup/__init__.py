"""Backup, restore, copies and quorum recovery. See docs/backup.md and docs/copies.md.

- A backup is one verified `archive` with the store's keys, the CAs and the settings.
- A restore puts a backup in the cluster's place. It starts a new epoch: a higher number that makes
  the former control-plane machines stop.
- A drill (`restore --copy`) is an independent cluster from a backup, with new CAs.
- A saved cluster (`save`) is an archive that also has volumes and images.
- A copy (`up --from`) is a new cluster from an archive. It keeps the CAs.
"""
