"""Docker on this machine: its API, its systemd unit and its files. It knows nothing of the cluster."""
