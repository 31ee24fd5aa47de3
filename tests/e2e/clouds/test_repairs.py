"""Under traffic, a worker hangs, and a hook of its successor fails at first. The cluster heals without a command."""

import ssl
import time

import pytest

from bootstrap.lab import power
from tests.e2e import moves
from tests.e2e.chat import KEYS, chat_for
from tests.e2e.clouds.simulated import ready
from tests.e2e.face import eventually
from tests.e2e.https import rig

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.timeout(1800)]

SITE = f"""\
pools: {{app: {{count: 3}}}}
hooks: {{pre_docker: [once.sh], pre_join: [image.sh]}}
stacks: {{shop: shop.yml}}
https: {{pool: managers, load_balancer: true, tls: internal, sites: {{{moves.SITE}: "shop_web:8080"}}}}
"""
# A boot's first failures are retried at once, and later ones after two minutes. This fails for a minute.
FAILS_AT_FIRST = """\
#!/bin/sh
[ -e /root/first ] || date +%s >/root/first
[ $(($(date +%s) - $(cat /root/first))) -gt 60 ]
"""


def write_inventory(cloud):
    face = cloud.face(managers=1, others=SITE)
    text = face.file.read_text().replace("{count: 1}", "{count: 1, availability: active}")
    face.file.write_text(text.replace("upkeep: {", "upkeep: {repair: 3m, "))  # a failed boot is repeated after 2m
    (cloud.folder / "once.sh").write_text("#!/bin/sh\n")
    (cloud.folder / "image.sh").write_text(rig.AWAIT_IMAGE)
    moves.write_stack(cloud.folder)
    return face


def hang_and_heal(cloud, face, chat):
    status = face.up()
    hung = ready(status, "app")[0]
    trust = ssl.create_default_context(cadata=status["https"]["root_certificate"])
    entries = [node["address"] for node in ready(status, "managers")]

    with moves.traffic(lambda: entries, trust) as meanwhile:
        power.pause(cloud.host(hung["hostname"]))
        eventually("the alert of the hook", lambda: "pre_docker hook once.sh has failed" in str(chat.messages), 600)
        early = list(chat.messages)
        healed = face.healthy(480)
    with moves.traffic(lambda: entries, trust) as afterwards:
        time.sleep(5)

    print(f"requests: {dict(meanwhile)}", *(message["text"] for message in chat.messages), sep="\n")  # noqa: T201 - shown with -s
    assert hung["hostname"] in chat.messages[0]["text"]
    assert not [message for message in early if message["resolved"]]
    assert "pool_short" not in [problem["code"] for message in chat.messages for problem in message["problems"]]
    assert hung["id"] not in [node["id"] for node in healed["nodes"]]
    assert len(ready(healed, "app")) == 3
    assert set(afterwards) == {200}
    assert "its node has been down for" in face.run("events", str(face.file)).stdout


def test_the_alerts_name_both_causes_and_the_cluster_heals(cloud, tmp_path):
    face = write_inventory(cloud)
    try:
        with (
            rig.importing(cloud.lab.cluster, rig.build_image(tmp_path)),
            chat_for(face.up()["nodes"][0]["address"]) as chat,
        ):
            face.env = {**face.env, **chat.env}
            face.file.write_text(face.file.read_text() + KEYS)
            (cloud.folder / "once.sh").write_text(FAILS_AT_FIRST)
            hang_and_heal(cloud, face, chat)
    finally:
        face.run("down", str(face.file), "--yes", code=None)
