"""Each patch works with the installed paramiko, which is the newest one in CI, and is still needed."""

from __future__ import annotations

import inspect
import re
from contextlib import closing
from importlib import import_module
from operator import attrgetter
from pathlib import Path

import paramiko
import pytest

from bootstrap import remote
from bootstrap.remote.patches import AgentAtSocket
from tests.remote.sshd import make_key
from tests.remote.test_client import agent


@pytest.mark.lab
def test_the_agent_at_a_socket_lists_its_keys_and_signs(tmp_path: Path) -> None:
    public_key = make_key(tmp_path / "key")

    with agent(tmp_path, tmp_path / "key") as path, closing(AgentAtSocket(path)) as client:
        (key,) = client.get_keys()
        signature = paramiko.Message(key.sign_ssh_data(b"text"))

    assert f"{key.get_name()} {key.get_base64()}" == public_key
    assert paramiko.Ed25519Key(data=key.blob).verify_ssh_sig(b"text", signature)


def test_paramiko_still_cannot_be_given_the_socket_of_an_agent() -> None:
    """If this fails, try to replace AgentAtSocket with paramiko's own class."""
    assert not inspect.signature(paramiko.Agent).parameters
    assert [name for name in dir(paramiko.Agent) if not name.startswith("_")] == ["close", "get_keys"]


def test_no_other_module_uses_private_names_of_the_libraries() -> None:
    """ruff reports `transport._name`, but not a private method that a subclass calls or overrides."""
    offenders = []
    for path in sorted(Path(remote.__file__).parent.glob("*.py")):
        for module, name, body in re.findall(
            r"^class \w+\((paramiko|fabric)\.([\w.]+)\)(.*?)(?=^\S|\Z)", path.read_text(), re.DOTALL | re.MULTILINE
        ):
            private = set(dir(attrgetter(name)(import_module(module)))) & set(re.findall(r"\b_[a-z]\w+", body))
            offenders += [(path.name, attribute) for attribute in private]

    assert offenders == [("patches.py", "_connect")]
