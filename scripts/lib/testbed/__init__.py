"""Pretend machines in namespaces, for scripts/soak and scripts/bench."""
