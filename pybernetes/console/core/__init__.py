"""The console's views and edits, as pure functions of API objects.

`model` holds the objects, and `cards` decides how each one is shown.
"""
