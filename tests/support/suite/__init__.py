"""The pytest plugins that order, time and rerun this repository's tests."""
