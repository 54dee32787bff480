"""Builds the parts of the API server and connects them. `app.start` gives the order."""
