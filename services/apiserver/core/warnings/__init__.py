"""API warnings about objects that are valid but questionable."""
