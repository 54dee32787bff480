"""Pure functions that build the responses of the kubelet API."""
