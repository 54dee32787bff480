"""Backup, restore, copies and quorum recovery. See docs/backup.md and docs/copies.md.

A backup is one verified archive. A restore starts a new epoch, which fences the former control
plane. `save` adds volumes and images to the archive, and `up --from` starts a copy, which keeps
the CAs. `restore --copy` starts a drill, which has new ones.
"""
