"""The leader tells a replaced machine from scaling, with what a cloud lists for its identity."""

import pytest

from tests.e2e.chat import KEYS, chat_for
from tests.e2e.clouds.simulated import ready
from tests.e2e.face import by_role, eventually

pytestmark = [pytest.mark.lab, pytest.mark.slow]

POOLS = "pools: {web: {min: 1, max: 2}}\n"
QUIET = 20  # seconds in which a message would be sent


@pytest.mark.parametrize("cloud", ["gcp"], indirect=True)  # there, the successor has the same name
def test_a_replaced_machine_is_announced_once_and_scaling_is_not(cloud):
    face = cloud.face(managers=1, others=POOLS)

    def has_workers(count):
        status = face.status()
        return len(by_role(status, "worker")) == len(ready(status, "web")) == count

    try:
        status = face.up()
        with chat_for(status["nodes"][0]["address"]) as chat:
            face.env = {**face.env, **chat.env}
            face.file.write_text(face.file.read_text() + KEYS.replace("10s", "30s"))
            face.up()
            eventually("a heartbeat", lambda: chat.beats)

            (worker,) = by_role(status, "worker")
            cloud.terminate(worker["hostname"])
            assert chat.next("event")["events"] == [f"machine {worker['hostname']} was replaced automatically"]

            cloud.resize("prod-pool-web", 2)
            eventually("two workers", lambda: has_workers(2))
            cloud.resize("prod-pool-web", 1)
            eventually("one worker", lambda: has_workers(1))
            chat.assert_silent(QUIET)
    finally:
        face.run("down", str(face.file), "--yes", code=None)
