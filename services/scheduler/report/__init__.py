"""Reports scheduling results: events, conditions, explanations and metrics."""
