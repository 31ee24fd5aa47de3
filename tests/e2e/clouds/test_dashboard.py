"""The dashboard follows a cluster through each cloud's way to its machines."""

import time

import pytest

from tests.e2e.dashboard import check_following, dashboard, read

pytestmark = [pytest.mark.lab, pytest.mark.prerelease]


def test_the_dashboard_follows_a_cluster_with_few_stored_commands(cloud):
    face = cloud.face(managers=1)
    face.up()

    with dashboard(face) as url:
        check_following(face, url)
        if cloud.provider == "aws":
            time.sleep(10)  # for the status after the last change
            before = count_commands(cloud)
            for _ in range(30):
                read(f"{url}data")
                time.sleep(1)
            assert before > 0
            assert count_commands(cloud) - before <= 2

    face.run("down", str(face.file), "--yes")


def count_commands(cloud):
    return sum(one["call"] == "ssm:SendCommand" for one in cloud.lab.calls())
