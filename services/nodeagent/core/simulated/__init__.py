"""Pure logic of simulated nodes, which run nothing: their Nodes and their pods' lifecycle."""
