"""The controllers of Services."""
