"""The plans of `node add --take-over` and `swarm hand-back`."""
