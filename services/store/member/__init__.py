"""Starts a member, as a founder, a newcomer or after a restart, and runs its background tasks."""
