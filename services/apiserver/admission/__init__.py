"""Admission control: plugins that mutate and validate writes."""
