"""The console's views and edits, as pure functions of API objects."""
