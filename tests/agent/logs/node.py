"""A node's data directory, in which containers write logs as the driver json-file does, and a store for them."""

from __future__ import annotations

import json
import shutil
from dataclasses import dataclass, field
from pathlib import Path

from bootstrap.agent.context import Context
from bootstrap.agent.log_entry import Entry, format_time
from bootstrap.agent.logs.shipper import Shipper


@dataclass
class Container:
    context: Context
    id: str
    service: str = "shop_web"
    created: str = "2999"

    def __post_init__(self):
        self.folder = Path(self.context.docker_root, "containers", self.id)
        self.file = self.folder / f"{self.id}-json.log"
        self.folder.mkdir(parents=True)
        labels = {"com.docker.swarm.service.name": self.service, "com.docker.swarm.task.name": f"{self.service}.1.t"}
        config = {"Created": self.created, "Config": {"Labels": labels if self.service else None}}
        (self.folder / "config.v2.json").write_text(json.dumps(config))
        self.file.touch()

    def write(self, *texts, stream="stdout"):
        time = format_time(int(self.context.clock.wall() * 1e6))
        with self.file.open("a") as file:
            file.writelines(json.dumps({"log": text, "stream": stream, "time": time}) + "\n" for text in texts)

    def rotate(self):
        """With three files."""
        for old, new in ((".1", ".2"), ("", ".1")):
            if Path(f"{self.file}{old}").exists():
                Path(f"{self.file}{old}").replace(f"{self.file}{new}")
        self.file.touch()

    def remove(self):
        shutil.rmtree(self.folder)


@dataclass
class Node:
    """It is also the sink. With the fault `lost`, the store gets a batch but does not confirm it."""

    context: Context
    limit: int = 1 << 20
    fault: str = ""
    stored: list[Entry] = field(default_factory=list)

    def start(self, *, multiline=True):
        self.shipper = Shipper(self.context, {"buffer": self.limit, "multiline": multiline}, self)
        return self

    def send(self, batch):
        if self.fault != "down":
            self.stored += [one for _, entries in batch for one in entries]
        if self.fault:
            raise ConnectionResetError
        return 0

    def run(self, rounds=4, seconds=1.0):
        for _ in range(rounds):
            self.context.clock.sleep(seconds)
            self.shipper.buffer.collect()
            self.shipper.send()
        self.shipper.publish()

    @property
    def messages(self):
        """Without repetitions, as the command line prints them."""
        return [one.message for one in {one.id: one for one in sorted(self.stored)}.values()]
