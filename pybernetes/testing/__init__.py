"""Test programs for users: sample CSI and DRA drivers, and the store's robustness test."""
