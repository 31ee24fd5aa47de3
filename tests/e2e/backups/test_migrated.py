"""`up --restore` runs the migrations of a release after the data is back."""

import json

import pytest

from tests.e2e.backups import rig
from tests.e2e.backups.test_faults import IDLE, PINNED, Cluster

pytestmark = [pytest.mark.lab, pytest.mark.slow]

PSQL = ["psql", "-h", "db", "-U", "postgres", "-XqAt", "-v", "ON_ERROR_STOP=1", "-c"]
PASSWORD = "canary-of-the-database"


def write_project(folder, migration):
    database = {
        "image": "postgres:17", "environment": {"POSTGRES_PASSWORD": PASSWORD}, "deploy": rig.pinned(PINNED),
        "volumes": ["rows:/var/lib/postgresql/data"], "healthcheck": {"test": "pg_isready -h 127.0.0.1", "interval": "1s", "start_period": "5m"},
    }  # fmt: skip
    migrate = {
        "image": "postgres:17", "command": [*PSQL, migration], "environment": {"PGPASSWORD": PASSWORD},
        "depends_on": {"db": {"condition": "service_healthy"}},
    }  # fmt: skip
    web = {
        **IDLE,
        "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
        "deploy": rig.pinned(PINNED),
    }
    services = {"db": database, "migrate": migrate, "web": web}
    (folder / "compose.yml").write_text(json.dumps({"services": services, "volumes": {"rows": {}}}))


def test_a_migration_changes_the_restored_rows_once(outside, tmp_path):
    cluster = Cluster("migrated", tmp_path, outside, {"shop_db": {"database": "postgres", "every": "off"}}, 1)
    cluster.write(stacks={"shop": {"files": ["compose.yml"], "compose": True}})
    face = cluster.face

    def sql(query):
        return face.run("run", str(face.file), "shop_migrate", "--", *PSQL, query).stdout.split()

    try:
        write_project(tmp_path, "create table items (price int)")
        face.up()
        sql("insert into items values (3)")
        assert cluster.back_up("shop_db")["error"] is None
        face.json("down", "--yes", "--purge")

        write_project(tmp_path, "update items set price = price * 100")
        face.up("--restore")
        face.up()

        assert sql("select price from items") == ["300"]
    finally:
        face.json("down", "--yes", "--purge", "--lock-timeout", "2m")
