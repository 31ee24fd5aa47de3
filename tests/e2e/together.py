"""The cluster of the year, for trying a feature with a database, sites, logs and alerts, under traffic."""

from contextlib import contextmanager

from tests.year.cluster import Cluster
from tests.year.outside import Journal
from tests.year.schedule import FULL, Step


class Together(Cluster):
    def __init__(self, name, folder):
        super().__init__(name, folder, FULL, Journal(folder))

    @contextmanager
    def existing(self):
        self.journal.add("runs")
        try:
            with self.running():
                yield self
        finally:
            self.delete()

    def begin(self, kind):
        """Requests are recorded as sent during this step."""
        self.journal.step = kind
        return Step(kind, 1, 1)

    def list_failed_requests(self):
        """The step and the site of each."""
        return [(one["during"], one["site"]) for one in self.journal.read("requests") if one["error"]]
