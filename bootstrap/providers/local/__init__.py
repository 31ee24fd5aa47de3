"""The provider `local`: hosts with real engines on this machine, each in its own namespaces."""
