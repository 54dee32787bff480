"""The wiring of each controller: what it observes, and which changes enqueue which keys."""
