"""The report of a node to the managers."""

GIB = 1 << 30
QUIET_LOGS = {
    "running": True,
    "error": "",
    "failing_s": 0,
    "waiting_bytes": 0,
    "lost": None,
    "loss_causes": [],
    "collect_error": "",
}


def machine_state(**changed):
    usage = {
        "cpus": {"used": 0.25, "total": 2},
        "memory_bytes": {"used": GIB, "total": 4 * GIB},
        "disk_bytes": {"used": 5 * GIB, "total": 50 * GIB},
        "inodes": {"used": 1000, "total": 100000},
        **changed.pop("usage", {}),
    }
    return {
        "usage": usage,
        "faults": [],
        "data_disk": None,
        "logs": QUIET_LOGS,
        "killed_in": [],
        "disk_contents": [],
        "anonymous": {},
        "unnamed": [],
        "volumes_left": [],
        "unmanaged": {},
        "hidden_routes": [],
        "failed_hook": "",
        "due_hook": "",
        "stopped": [],
        **changed,
    }


def machine_report(**changed):
    return {
        "booted": "",
        "engine_started": "",
        "tasks": {},
        "endings": {},
        "containers": {},
        "pulls": {},
        "loops": [],
        "volumes": {},
        "volumes_created": {},
        "volumes_unsaved": {},
        "volumes_kept": {},
        "volumes_written": {},
        **machine_state(**changed),
    }
