"""The pytest plugins that select, order, time and rerun this repository's tests."""
