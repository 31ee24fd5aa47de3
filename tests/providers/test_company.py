"""What a company's inventory meets, through the command line on both simulated clouds without hosts."""

import json

import pytest

from tests.providers.test_first_contact import user

__all__ = ["user"]
pytestmark = [pytest.mark.process, pytest.mark.slow]
TAGS = {
    "aws": {"Cost Center": "0471", "example.com/owner": "1.10", "größe": "true", "2024": "a b"},
    "gcp": {"größe": "groß", "部門": "0471", "billed": "true"},
}
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl ann@laptop"


def read_plan(user):
    user.run("plan", "-o", "json")
    return json.loads(user.stdout)


def list_notes(user, code):
    return [note["message"] for note in read_plan(user)["notes"] if note["code"] == code]


def test_tags_addresses_keys_and_logs(user):
    settings = user.inventory[user.provider]
    first, *later = TAGS[user.provider].items()
    settings.update(tags=dict([first]), network={"zones": ["a"]})
    user.inventory.update(managers={"count": 1}, pools={"web": {"count": 2}}, os={"authorized_keys": [KEY]})
    user.inventory["logs"] = True
    created = user.run("up", "--yes")
    assert ("instances do not get these tags" in created) == (user.provider == "aws")
    assert "outgoing address" not in created

    settings["tags"].update(later)
    user.inventory["pools"]["web"]["count"] = 1  # `up` lists the containers of the machine that leaves
    changed = user.run("up", "--yes")
    assert all(f"tags.{name}: " in changed for name, _ in later)
    assert user.run("plan").endswith("prod: no changes\n")
    user.run("status", "--check")  # it asks each node for the state of its logs

    settings["network"]["zones"] = ["a", "b"] if user.provider == "aws" else ["a"]
    user.inventory["pools"]["edge"] = {"count": 1, "public": True}
    notes = list_notes(user, "outgoing_address")
    assert "each new machine of edge gets an outgoing address of its own" in notes
    assert any("zone b get a new outgoing address" in note for note in notes) == (user.provider == "aws")

    del user.inventory["os"]
    assert "os.authorized_keys.ann@laptop: removed" in user.run("plan")

    missing = {"aws": "ami-0123456789abcdef0", "gcp": "projects/debian-cloud/global/images/gone"}
    user.inventory["pools"]["edge"]["image"] = missing[user.provider]
    assert "error: pools.edge" in user.run("plan", code=1)
