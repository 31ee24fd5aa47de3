"""Compose stacks. `deploy` has the steps of a deployment, `report` says what has become of it."""
