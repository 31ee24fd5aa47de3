"""Run commands and call the agent on other machines, over ssh."""

import os

# paramiko and fabric import invoke. With this variable, that import makes all libraries log their requests.
os.environ.pop("INVOKE_DEBUG", None)
