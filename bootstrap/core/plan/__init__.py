"""Compare what is wanted with what exists, and apply the difference."""
