"""The managers' part of the stack `https`: its secrets, the copy of its certificates, and its state."""
