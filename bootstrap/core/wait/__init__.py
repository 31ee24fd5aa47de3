"""Wait until a cluster is ready, show the progress, and repair machines meanwhile."""
