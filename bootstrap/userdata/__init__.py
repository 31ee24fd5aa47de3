"""Renders the shell script that configures a machine at its first boot."""

from bootstrap.userdata.render import Download, NodeTarget, render, render_upgrade, settings_hash
from bootstrap.userdata.script import agent_settings, agent_units, sent, sizes, template_hash

__all__ = [
    "Download",
    "NodeTarget",
    "agent_settings",
    "agent_units",
    "render",
    "render_upgrade",
    "sent",
    "settings_hash",
    "sizes",
    "template_hash",
]
