"""An API fuzzer for a live API server, driven by the server's OpenAPI document.

For a long run: `python -m tests.support.api_fuzz --seconds 600 --seed 3`.
"""
