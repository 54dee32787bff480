"""Pure logic of pod volumes and their contents."""
