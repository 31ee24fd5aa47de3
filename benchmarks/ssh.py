"""Compare `bootstrap` over SSH with Ansible, pyinfra and a shell script that runs `ssh` in parallel.

In the job `bare`, each tool gets new hosts without an engine. It installs docker-ce, limits the log files, forms a swarm
with three managers, waits until all nodes are ready, and then does the same for one more host. The script is left out.

In the job `running`, the engines already run, and all tools use the same hosts. Each creates the swarm, repeats the
command without changes, adds a host, and rotates the join tokens.

Each step opens new connections. This needs root. The first run installs the other tools from PyPI into
bench.results/peers. The tables are printed and written to bench.results/ssh.md.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext, suppress
from functools import partial
from itertools import product
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))
from measured.bare_hosts import WithoutEngine, bare_image  # noqa: E402 - of this checkout
from measured.delay import delayed  # noqa: E402
from measured.results import write  # noqa: E402
from measured.usage import Client, Cost, ProgramFailed  # noqa: E402

from tests.e2e.clouds.without_engine import SERVER, SUITE  # noqa: E402 - the lab's hosts are the tests'
from tests.e2e.ssh.bare import ROOT as AS_ROOT  # noqa: E402
from tests.e2e.ssh.bare import Bare  # noqa: E402
from tests.lab.live import output_of, sh, until  # noqa: E402

PEERS = ROOT / "bench.results" / "peers"
COMPILED = ROOT / "bench.results" / "compiled"
RECIPES = ROOT / "benchmarks" / "measured"
PEER_PROGRAMS = {"ansible": "ansible-community", "pyinfra": "pyinfra"}  # by package; the first has the collections
MANY = 30  # hosts
TITLES = {"bootstrap": "`bootstrap`", "shell": "shell script", "pyinfra": "pyinfra", "ansible": "Ansible"}
TOOLS = tuple(TITLES)
JOBS = ("bare", "running")
STEPS = {
    "install": "bare hosts to a swarm",
    "add bare": "add a bare host",
    "form": "create",
    "again": "no change",
    "add": "add a host",
    "rotate": "rotate tokens",
}
INVENTORY = """\
version: 2
cluster: bench
provider: ssh
single_zone: true
docker: {{packages: {packages}}}
ssh: {{key: {key}, known_hosts: {known}, parallel: 50}}
managers: {{availability: active, hosts: [{managers}]}}
pools: {{web: {{hosts: [{workers}]}}}}
"""
ENGINE = "systemctl start docker && docker info >/dev/null"
CLEAR = "docker swarm leave --force; systemctl stop 'run-*.timer'"  # `bootstrap` reloads systemd after half a minute
ANSIBLE = "apt-get -qq update && apt-get -qq -y install python3-docker"  # its modules need this on each host
# For the recipes of the job `bare`. The limits are those of `bootstrap`.
INSTALLATION = {
    "REPOSITORY": f"{SERVER}/linux/debian",
    "SUITE": SUITE,
    "DAEMON": '{"log-opts": {"max-size": "20m", "max-file": "5"}}\n',
}
AWAIT = "for _ in $(seq 600); do [ $(docker node ls | grep -cw Ready) != {count} ] || exit 0; sleep 0.1; done; exit 1"
HEADER = """\
Each cell has the seconds until the command ended, in brackets their ratio to those of the first tool, then the CPU seconds and
the number of ended processes on the client and all hosts together. The last column is the highest memory use of the client.
"""


Figures = dict[str, dict[str, Cost]]  # by tool and step


class Result(NamedTuple):
    """The medians of one job."""

    job: str
    hosts: int
    rtt_ms: int
    rounds: int
    tools: Figures


class Bench:
    """The hosts, and a client with a directory for the files of all tools.

    `changes` is the folder of `bare_image` if the hosts have no engine. The tools then install one, and wait for the nodes.
    """

    def __init__(self, hosts: Bare, client: Client, changes: Path | None = None) -> None:
        self.changes = changes
        self.hosts = hosts
        self.client = client
        self.folder = client.folder
        self.names = list(hosts.by_name)
        self.known = self.folder / "known_hosts"
        self.known.write_text(hosts.known_hosts())

    def address(self, name: str) -> str:
        """Return the address of a host."""
        return self.hosts.by_name[name].address

    def each(self, script: str) -> None:
        """Run a script on each host, without SSH."""
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(lambda record: output_of(record, script), self.hosts.hosts))

    def clear(self) -> None:
        """Remove all hosts from the swarm, and end what earlier tools left for later."""
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(lambda record: sh(record, CLEAR), self.hosts.hosts))
        self.client.end_programs()

    def await_members(self, count: int) -> None:
        """Wait until this many nodes are ready."""
        until(lambda: sh(self.hosts.hosts[0], "docker node ls --format '{{.Status}}'").stdout.count("Ready") == count)

    def delayed(self, rtt: int) -> AbstractContextManager[object]:
        """Add these milliseconds to each round trip of SSH while the block runs."""
        return delayed(self.hosts.lan.subnet, rtt / 1000) if rtt else nullcontext()

    def bootstrap(self, names: list[str], *, rotate: bool) -> Cost:
        """Run `bootstrap`."""
        if rotate:
            return self.ours("rotate-tokens")
        wait = [] if self.changes else ["--no-wait"]
        return self.ours("up", "--yes", *wait, "--parallel", "50", names=names)

    def ours(self, verb: str, *more: str, names: Sequence[str] = ()) -> Cost:
        """Run one command of `bootstrap`. With `names`, an inventory of these hosts is written first."""
        entries = [self.hosts.entry(name) for name in names]
        file = self.folder / "bench.yml"
        if names:
            hosts = {"managers": ", ".join(entries[:3]), "workers": ", ".join(entries[3:])}
            packages = "docker-ce" if self.changes else "image"
            file.write_text(INVENTORY.format(key=self.hosts.key, known=self.known, packages=packages, **hosts))
        return self.python("bootstrap", verb, str(file), *more)

    def python(self, module: str, *argv: str) -> Cost:
        """Run a module with the bytecode of earlier runs. As root, Python would write it into the checkout."""
        path = f"{self.changes}:{ROOT}" if self.changes else str(ROOT)
        env = {"PYTHONPATH": path, "PYTHONPYCACHEPREFIX": str(COMPILED)}
        return self.client.run([sys.executable, "-m", module, *argv], env)

    def compile(self) -> None:
        """Write the bytecode of `bootstrap` and of its libraries, as an installation does."""
        self.python("compileall", "-q", str(ROOT / "bootstrap"))
        self.ours("plan", names=self.names)
        if self.changes:  # at a start, its error is only printed, and the hosts would then ask Docker's own repository
            self.python("sitecustomize")

    def installation(self, names: Sequence[str]) -> dict[str, str]:
        """Return the variables with which the other tools install engines, and wait for these hosts."""
        return {**INSTALLATION, "AWAIT": AWAIT.format(count=len(names))}

    def shell(self, names: list[str], *, rotate: bool) -> Cost:
        """Run the shell script."""
        there = [self.address(name) for name in names]
        groups = there[0], " ".join(there[:3]), " ".join(there[3:])
        argv = ["bash", str(RECIPES / "swarm.sh"), *groups, *(["rotate"] if rotate else [])]
        return self.client.run(argv, {"KEY": str(self.hosts.key), "KNOWN": str(self.known)})

    def ansible(self, names: list[str], *, rotate: bool) -> Cost:
        """Run Ansible, with a fork for each host and pipelining."""
        there = [self.address(name) for name in names]
        groups = {"first": there[:1], "managers": there[:3], "workers": there[3:]}
        (self.folder / "hosts.ini").write_text(
            "".join(f"[{name}]\n" + "\n".join(ones) + "\n" for name, ones in groups.items())
            + "[managers:vars]\nrole=Manager\n[workers:vars]\nrole=Worker\n"
        )
        env = {
            "ANSIBLE_FORKS": str(len(there)), "ANSIBLE_PIPELINING": "1", "ANSIBLE_REMOTE_USER": "root",
            "ANSIBLE_PRIVATE_KEY_FILE": str(self.hosts.key), "ANSIBLE_HOME": str(self.folder / "ansible"),
            "ANSIBLE_PYTHON_INTERPRETER": "/usr/bin/python3",
            "ANSIBLE_SSH_ARGS": f"-F none -o UserKnownHostsFile={self.known} -o ControlMaster=auto -o ControlPersist=60",
        }  # fmt: skip
        more = ["-e", "rotate=1"] if rotate else []
        playbook = RECIPES / ("install.yml" if self.changes else "playbook.yml")
        argv = [str(PEERS / "bin" / "ansible-playbook"), "-i", "hosts.ini", str(playbook), *more]
        return self.client.run(argv, env | self.installation(names))

    def pyinfra(self, names: list[str], *, rotate: bool) -> Cost:
        """Run pyinfra."""
        there = [(self.address(name), {"manager": number < 3}) for number, name in enumerate(names)]
        data = {"ssh_user": "root", "ssh_key": str(self.hosts.key), "ssh_known_hosts_file": str(self.known)}
        (self.folder / "inventory.py").write_text(f"every = ({there!r}, {data!r})\n")
        env = {"FIRST": there[0][0], **({"ROTATE": "1"} if rotate else {})}
        recipes = ("install.py", "deploy.py", "ready.py") if self.changes else ("deploy.py",)
        argv = [str(PEERS / "bin" / "pyinfra"), "-y", "inventory.py", *(str(RECIPES / name) for name in recipes)]
        return self.client.run(argv, env | self.installation(names))

    def step(self, tool: str, names: list[str], *, rotate: bool = False) -> Cost:
        """Run a tool for these hosts, and check that their nodes become ready."""
        cost: Cost = getattr(self, tool)(names, rotate=rotate)
        if tool == "bootstrap" and (left := self.client.count_programs()):
            raise ProgramFailed(f"it has left {left} processes on the client")
        self.client.end_programs()  # otherwise the next step would use the shared connections of this one
        self.await_members(len(names))
        return cost


def use_running(bench: Bench, tool: str) -> dict[str, Cost]:
    """Measure one tool: form a swarm without the last host, repeat, add the host, rotate the tokens."""
    bench.clear()
    most = bench.names[:-1]
    try:
        taken = {"form": bench.step(tool, most), "again": bench.step(tool, most), "add": bench.step(tool, bench.names)}
        taken["rotate"] = bench.step(tool, bench.names, rotate=True)
    except ProgramFailed:
        if tool == "bootstrap":  # else its agents run while the other tools are measured
            with suppress(ProgramFailed):
                bench.ours("down", "--yes")
        raise
    if tool == "bootstrap":
        bench.ours("down", "--yes")
    return taken


def use_bare(cluster: str, size: int, rtt: int, changes: Path, tool: str) -> dict[str, Cost]:
    """Measure one tool on new hosts without an engine: form a swarm without the last host, then add that."""
    with booted(cluster, size, changes) as bench:
        if tool == "bootstrap":
            bench.compile()
        with bench.delayed(rtt):
            taken = {"install": bench.step(tool, bench.names[:-1]), "add bare": bench.step(tool, bench.names)}
        bench.each("grep -q max-size /etc/docker/daemon.json && dpkg-query -s docker-ce")
    return taken


def measure(use: Callable[[str], dict[str, Cost]], tools: Sequence[str], rounds: int) -> Figures:
    """Return the medians of each tool and step. The tools alternate. One that fails is reported and left out."""
    found: dict[str, list[dict[str, Cost]]] = {name: [] for name in tools}
    for _ in range(rounds):
        for name in list(found):
            try:
                found[name].append(use(name))
            except ProgramFailed as error:
                print(f"{name} is left out of the next table, because it failed: {error}", file=sys.stderr, flush=True)
                del found[name]

    def median(runs: Sequence[dict[str, Cost]], step: str) -> Cost:
        return Cost(*map(statistics.median, zip(*(run[step] for run in runs), strict=True)))

    return {name: {step: median(runs, step) for step in runs[0]} for name, runs in found.items()}


@contextmanager
def booted(cluster: str, size: int, changes: Path | None = None) -> Iterator[Bench]:
    """Yield this many new hosts, and delete them afterwards. With the `changes` of `bare_image`, they have no engine."""
    names = [f"h{number:02}" for number in range(1, size + 1)]
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        if changes:
            hosts: Bare = WithoutEngine(cluster, Path(folder), names, changes)
        else:
            hosts = Bare(cluster, Path(folder), dict.fromkeys(names, AS_ROOT))
        stack.callback(hosts.down)
        yield Bench(hosts, stack.enter_context(closing(Client(hosts.hosts, Path(folder)))), changes)


@contextmanager
def prepared(cluster: str, size: int, tools: Sequence[str]) -> Iterator[Bench]:
    """Yield this many hosts with running engines, and delete them afterwards."""
    with booted(cluster, size) as bench:
        bench.each(f"{ENGINE} && {ANSIBLE}" if "ansible" in tools else ENGINE)
        if "bootstrap" in tools:
            bench.compile()
        # An engine does more work in its first swarm, which would count only for the first tool.
        bench.shell(bench.names, rotate=False)
        yield bench


def count_rounds(options: argparse.Namespace, size: int, rtt: int) -> int:
    """Return the number of rounds for this many hosts and this round trip."""
    return int(options.rounds) if rtt and size < MANY else 1


def measure_bare(options: argparse.Namespace) -> Iterator[Result]:
    """Yield the results of the job `bare`."""
    tools = [tool for tool in options.tools if tool != "shell"]
    with bare_image() as changes:
        for size, rtt in product(options.size, options.rtt):
            rounds = count_rounds(options, size, rtt)
            use = partial(use_bare, options.cluster, size, rtt, changes)
            yield Result("bare", size, rtt, rounds, measure(use, tools, rounds))


def measure_running(options: argparse.Namespace) -> Iterator[Result]:
    """Yield the results of the job `running`."""
    for size in options.size:
        with prepared(options.cluster, size, options.tools) as bench:
            for rtt in options.rtt:
                rounds = count_rounds(options, size, rtt)
                with bench.delayed(rtt):
                    figures = measure(partial(use_running, bench), options.tools, rounds)
                yield Result("running", size, rtt, rounds, figures)


def table(result: Result) -> str:
    """Return a Markdown table with all costs."""
    found = result.tools
    base = next(iter(found.values()), {})
    title = f"{result.job}, {result.hosts} hosts, {result.rtt_ms} ms, {result.rounds} rounds"
    lines = [f"| {title} | {' | '.join(STEPS[step] for step in base)} | client |", f"|---{'|---' * len(base)}|---|"]
    for name, steps in found.items():
        cells = [
            f"{one.seconds:.1f} s ({one.seconds / base[step].seconds:.1f}), {one.cpu:.1f} s, {one.processes:.0f}"
            for step, one in steps.items()
        ]
        lines.append(f"| {name} | {' | '.join(cells)} | {max(one.mib for one in steps.values()):.0f} MiB |")
    others = max((one.others for steps in found.values() for one in steps.values()), default=0.0)
    return "\n".join([*lines, "", f"Other programs used up to {others:.0f} % of this machine's cores.", ""])


def summarize(results: Sequence[Result]) -> str:
    """Return the manual's table for results with one job and round trip. In brackets is our time as a multiple."""
    tools = list(dict.fromkeys(tool for result in results for tool in result.tools))
    rows = [["step", "hosts", *(TITLES[tool] for tool in tools)], ["---"] * (len(tools) + 2)]
    for (step, title), result in product(STEPS.items(), results):
        seconds = {tool: steps[step].seconds for tool, steps in result.tools.items() if step in steps}
        cells = {tool: f"{taken:.1f} s" for tool, taken in seconds.items()}
        if "bootstrap" in seconds:
            for tool in seconds.keys() - {"bootstrap"}:
                cells[tool] += f" ({seconds['bootstrap'] / seconds[tool]:.2f})"
        if cells:
            rows.append([title, str(result.hosts), *(cells.get(tool, "failed") for tool in tools)])
    lines = "".join(f"| {' | '.join(row)} |\n" for row in rows)
    return f"{results[0].job}, {results[0].rtt_ms} ms; in brackets, the time of `bootstrap` as a multiple:\n\n{lines}"


def describe(result: Result) -> dict[str, object]:
    """Return the result for JSON."""
    costs = {tool: {step: cost._asdict() for step, cost in steps.items()} for tool, steps in result.tools.items()}
    return {**result._asdict(), "tools": costs}


def numbers(text: str) -> list[int]:
    """Parse a list such as `4,10`."""
    return [int(one) for one in text.split(",")]


def parse() -> argparse.Namespace:
    """Return the options."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", nargs="+", choices=JOBS, default=JOBS)
    parser.add_argument("--size", type=numbers, default=[4, 10, 30], help="numbers of hosts (4,10,30)")
    parser.add_argument("--rtt", type=numbers, default=[0, 50], help="round trips in milliseconds (0,50)")
    parser.add_argument(
        "--rounds",
        type=int,
        default=3,
        help="rounds of each tool; only one without a delay, and with 30 hosts or more (3)",
    )
    parser.add_argument("--tools", type=lambda text: text.split(","), default=TOOLS, help=f"({','.join(TOOLS)})")
    parser.add_argument("--cluster", default="sshbench", help="name of the hosts' cluster (sshbench)")
    parser.add_argument("--json", action="store_true", help="print one JSON document")
    return parser.parse_args()


def set_up(tools: Sequence[str]) -> None:
    """Install the other tools, and prepare this process."""
    peers = [tool for tool in tools if tool in PEER_PROGRAMS]
    if missing := [tool for tool in peers if not (PEERS / "bin" / PEER_PROGRAMS[tool]).exists()]:
        subprocess.run([sys.executable, "-m", "venv", str(PEERS)], check=True)
        subprocess.run([str(PEERS / "bin" / "pip"), "install", "-q", *missing], check=True)
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # all tools keep their bytecode, as installed programs do
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("interrupted"))  # deletes the hosts


def main() -> None:
    """Measure, and print each table as soon as it is complete."""
    options = parse()
    jobs = {"bare": measure_bare, "running": measure_running}
    output = sys.stderr if options.json else sys.stdout
    tables = [HEADER]
    found = []
    set_up(options.tools)
    for job in [jobs[name] for name in options.jobs]:
        results = []
        for result in job(options):
            results.append(result)
            tables.append(table(result))
            print(tables[-1], file=output, flush=True)
        for rtt in options.rtt:
            tables.append(summarize([result for result in results if result.rtt_ms == rtt]))
            print(tables[-1], file=output, flush=True)
        found += results
    write(ROOT / "bench.results" / "ssh.md", "\n".join(tables))
    if options.json:
        print(json.dumps([describe(result) for result in found], indent=2))


if __name__ == "__main__":
    main()
