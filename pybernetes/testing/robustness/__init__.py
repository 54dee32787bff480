"""Robustness tests: inject faults into real store processes under load, and check the history.

Four nouns: `traffic` asks, `faults` break, `history` remembers, `check` judges. A `run` puts them
together from one seed; `python -m pybernetes.testing.robustness` does many runs.
"""
