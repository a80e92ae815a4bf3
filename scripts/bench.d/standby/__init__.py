"""standby-runner against a bare disk and GlusterFS. It is a program of its own, because it runs in namespaces."""
