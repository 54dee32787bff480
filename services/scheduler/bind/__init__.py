"""Binding: the steps between choosing a node and the pod being bound to it."""
