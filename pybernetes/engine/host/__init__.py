"""The host's directories, users and restrictions, as images and containers need them."""
