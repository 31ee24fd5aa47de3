"""Follow a running cluster: its status, its history and the logs of its services."""
