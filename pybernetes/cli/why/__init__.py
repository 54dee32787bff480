"""`pybernetes why`: its arguments and reports. The rules are in `pybernetes.diagnosis`."""
