"""Pure logic of simulated nodes, which run nothing: their Node objects and their pods'
lifecycle.
"""
