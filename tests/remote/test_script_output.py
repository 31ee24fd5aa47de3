"""What is shown of a hook's output."""

import pytest

from bootstrap.remote.script_output import hide_secrets


@pytest.mark.parametrize("output", [
    "+ export AWS_SECRET_ACCESS_KEY=Leak1", "+ a=Leak1", "++ echo Leak1", "+ : tool --any 'two Leak1'", "+ 'Leak1 x'",
    "+ cert='first\nLeak1\nlast'", "DB_PASS='two Leak1'", '{"password": "Leak1"}', "mysql --password Leak1",
    "docker login -u ci -p Leak1 registry.test", "mysql -uroot -pLeak1", "curl -fsS -u deploy:Leak1 http://a.test",
    "Command '['docker', 'login', '-p', 'Leak1']' returned 1", "redis-cli -a Leak1 ping",
    "+ docker login -p Leak1\ndenied: Leak1 is wrong",
])  # fmt: skip
def test_secrets_are_hidden(output):
    assert "Leak" not in hide_secrets(output)


def test_the_programs_of_a_trace_and_their_errors_stay():
    errors = "E: Unable to locate package jqq\nmkdir -p /srv/files: read-only\n"

    assert hide_secrets(f"+ true\n+ apt-get install jqq\n{errors}") == f"+ true\n+ apt-get <redacted>\n{errors}"
