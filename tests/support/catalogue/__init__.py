"""A catalogue of applications with a classic bug, each with its corrected twin.

`bugs/` has the entries, one file for each topic. `compare.py` plays them on Kubernetes and on our
clusters: `make differential PART=catalogue`.
"""
