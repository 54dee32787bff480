"""Pure logic of simulated nodes: their Node objects and the lifecycle of their pods. Pure."""
