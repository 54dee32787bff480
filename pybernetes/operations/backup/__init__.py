"""Backup, restore and quorum recovery. See docs/backup.md.

A backup is one verified archive. A restore starts a new epoch, which fences the former control
plane.
"""
