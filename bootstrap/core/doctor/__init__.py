"""The checks of `doctor`, and the probe that it runs on the nodes."""
