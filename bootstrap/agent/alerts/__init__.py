"""Notify a person of problems: `findings` applies the rules of `status`, `incidents` decides what is new, and `outbox` sends it."""
