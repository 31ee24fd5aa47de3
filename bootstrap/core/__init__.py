"""Compare, plan, apply and wait. Nothing in this package prints or asks."""
