"""A registry on loopback needs no TLS on any engine, whatever the inventory adds."""

import json

from bootstrap.agent.engine import dockerd
from bootstrap.agent.member.daemon_text import text

KEY = "insecure-registries"


def test_loopback_stays_insecure_beside_the_inventory_s_registries():
    config = json.loads(text({KEY: ["registry.test:5000", "127.0.0.0/8"]}, "i-1"))

    assert config[KEY] == ["registry.test:5000", "127.0.0.0/8", "::1/128"]
    assert dockerd.host_settings(config, {}) == {}


def test_an_empty_list_and_the_host_s_own_one_stay():
    assert json.loads(text({KEY: []}, "i-1"))[KEY] == []
    assert json.loads(text({}, "i-1", theirs={KEY: ["own.test"]}))[KEY] == ["own.test"]
