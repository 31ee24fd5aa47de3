"""What commands do to a running cluster besides a plan: remove, replace, roll, back up, recover."""
