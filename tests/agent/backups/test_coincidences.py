"""Backups together with other events in the swarm: recoveries, deployments, new nodes and lasting failures."""

import copy
from types import SimpleNamespace

from bootstrap.agent import backup_loop
from bootstrap.agent.backups import scripts, setup
from bootstrap.agent.stacks.stopped import is_stopped, without_stop
from tests.agent.backups.swarm import DAY, DB, FILES, HOUR, Swarm, item, node, service


def find(swarm, name):
    return next(raw for raw in swarm.objects["services"].values() if raw["Spec"]["Name"] == name)


def test_a_recovered_ledger_does_not_condemn_good_backups():
    swarm = Swarm().configure({FILES: item(every=HOUR, keep=24)}).settle()
    swarm.failing[scripts.BACK_UP_VOLUME] = 1
    swarm.settle(HOUR)
    configs = copy.deepcopy(swarm.objects["configs"])  # the backup of the swarm
    swarm.failing.clear()
    for hour in range(5):
        swarm.data[FILES] = f"files{hour}"
        swarm.settle(HOUR)
    good = {snapshot["id"] for snapshot in swarm.snapshots}
    swarm.objects["configs"], swarm.data[FILES] = configs, ""  # `recover`; the volume was lost with the managers
    swarm.settle(60)
    assert good <= {snapshot["id"] for snapshot in swarm.snapshots}


def test_a_node_without_a_description_does_not_keep_services_stopped():
    swarm = Swarm().configure({FILES: item(stop=True)})
    swarm.members["new"] = {**node("new"), "Description": {"Platform": {}}, "Status": {"State": "unknown"}}
    assert "shop_web" in swarm.settle().running()
    assert swarm.report()["items"][FILES]["good"]


def test_a_retry_stops_no_service_if_the_node_of_the_volume_cannot_reach_the_store():
    swarm = Swarm().configure({FILES: item(stop=True)})
    usual = swarm._run_job

    def run_job(key, *job):
        on_w1 = swarm.objects["services"][key]["Spec"]["TaskTemplate"]["Placement"]["Constraints"] == ["node.id==w1"]
        return scripts.EXIT_NO_ANSWER if on_w1 else usual(key, *job)

    swarm._run_job, version = run_job, find(swarm, "shop_web")["Version"]
    swarm.settle()
    assert find(swarm, "shop_web")["Version"] == version
    swarm.settle(61)
    assert find(swarm, "shop_web")["Version"] == version


def test_a_deployment_while_the_tasks_end_does_not_lose_the_replicas():
    swarm = Swarm().configure({FILES: item(stop=True)})
    usual, done = swarm.clock.meanwhile, []

    def meanwhile():
        web = find(swarm, "shop_web")
        if is_stopped(web["Spec"]) and not done:
            done.append(swarm._store("services", without_stop(web["Spec"]), web["ID"]))
        usual()

    swarm.clock.meanwhile = meanwhile
    swarm.settle()
    assert find(swarm, "shop_web")["Spec"]["Mode"] == {"Replicated": {"Replicas": 2}}, swarm.report()["items"]


def test_old_backups_are_forgotten_although_a_backup_is_always_due():
    swarm = Swarm().configure({FILES: item(every=HOUR, keep=3, timeout=6 * HOUR)})
    usual = swarm._run_job

    def run_job(key, script, *rest):
        swarm.clock.time += 3700 * (script == scripts.BACK_UP_VOLUME)
        return usual(key, script, *rest)

    swarm._run_job, end = run_job, swarm.clock.wall() + 9 * DAY
    while swarm.clock.wall() < end:
        backup_loop.tick(swarm.context, "m1")
    assert len(swarm.snapshots) < 60


def test_a_backup_that_cannot_read_a_file_does_not_fill_the_repository():
    swarm = Swarm().configure({FILES: item(keep=3)}).settle()
    usual = swarm._run_job

    def run_job(key, script, arguments, env, name):
        code = usual(key, script, arguments, env, name)
        if script != scripts.BACK_UP_VOLUME:
            return code
        usual(key, scripts.MARK_INCOMPLETE, [], env, name)
        return 3

    swarm._run_job = run_job
    for _ in range(5 * 24):
        swarm.settle(HOUR)
    assert len(swarm.snapshots) < 20


def test_a_paused_update_is_not_completed_by_a_backup():
    swarm = Swarm().configure({FILES: item(stop=True)})
    web = find(swarm, "shop_web")
    web["UpdateStatus"] = {"State": "paused"}
    swarm.settle()
    assert find(swarm, "shop_web")["Version"] == web["Version"]


def test_a_database_with_a_shared_volume_is_loaded_again_on_a_new_node(monkeypatch):
    nfs = {"DriverConfig": {"Name": "local", "Options": {"type": "nfs"}}}
    mounts = [
        {"Type": "volume", "Source": "shop_rows", "Target": "/data"},
        {"Type": "volume", "Source": "shop_wal", "Target": "/wal", "VolumeOptions": nfs},
    ]
    database = service(DB, "", Mounts=mounts)
    monkeypatch.setattr(setup, "rehearse", lambda *_: {DB: SimpleNamespace(spec=database)})
    items = {DB: item(kind="dump", database="postgres")}
    new = Swarm((), uid="u2", after=Swarm().configure(items).settle()).configure(items, restoring=True)
    setup.prepare_volumes(new.context, {"shop": {"env": {}}})
    new.deploy(database)
    assert not new.finish(new.ask("restore", DB, snapshot=new.first_id(DB)))["error"]
    new.members["w2"] = {**new.members.pop("w1"), "ID": "w2"}
    new.task_of.clear()
    new.worker = "w2"
    setup.prepare_volumes(new.context, {"shop": {"env": {}}})
    assert new.report()["missing"] == [DB]
