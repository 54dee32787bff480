"""The soak test: a real cluster repeats the same workload, and its resource usage must not grow."""
