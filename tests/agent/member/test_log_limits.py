"""The default limits of the log files, in daemon.json."""

import json

import pytest

from bootstrap.agent.engine import dockerd
from bootstrap.agent.member import boot, daemon
from bootstrap.model.logs import LOG_FILE_LIMITS
from tests.agent.fake_service import with_service
from tests.agent.fakes import Cluster
from tests.agent.member.test_daemon import edit_by_hand, service, set_settings, without_labels


@pytest.fixture
def host(tmp_path):
    host = Cluster(tmp_path, managers=1).hosts["i-01"]
    with_service(host)
    host.context.config["log_limits"] = LOG_FILE_LIMITS
    return host


@pytest.mark.parametrize(
    ("own", "options"),
    [
        ({}, LOG_FILE_LIMITS),
        ({"log-opts": {"tag": "a", "max-file": "2"}}, {"tag": "a", "max-file": "2", "max-size": "20m"}),
        ({"log-opts": {"max-size": "1g"}}, {"max-size": "1g"}),
        ({"log-driver": "journald"}, None),
    ],
)
def test_the_settings_of_the_host_win_and_are_given_back(host, own, options):
    edit_by_hand(host, own)
    for _ in range(2):
        boot.run(host.context)
        assert without_labels(host).get("log-opts") == options
    daemon.give_back(host.context)
    assert service(host).settings() == own


def test_another_driver_of_the_inventory_does_not_get_them(host):
    boot.run(host.context)
    assert dockerd.host_settings(service(host).settings(), {}) == {}
    set_settings(host, {"log-driver": "journald", "cleanup": {"enabled": False}})
    boot.run(host.context)
    assert without_labels(host) == {"log-driver": "journald"}


def test_a_limit_that_was_changed_by_hand_stays(host):
    boot.run(host.context)
    edit_by_hand(
        host, json.loads(json.dumps(service(host).settings()).replace('"max-size": "20m"', '"max-size": "1g"'))
    )
    boot.run(host.context)
    assert without_labels(host) == {"log-opts": {"max-size": "1g", "max-file": "5"}}


def test_an_engine_with_a_flag_for_its_logs_does_not_get_them(host, monkeypatch):
    monkeypatch.setattr(service(host), "flags", lambda: ["--log-driver=journald"])
    boot.run(host.context)
    assert without_labels(host) == {}
