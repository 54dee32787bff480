"""Backup, restore and quorum recovery. See docs/backup.md."""
