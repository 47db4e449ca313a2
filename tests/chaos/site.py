"""The deployment under test in a chaos run: a server, proxies, workers, maintenance, producers."""

from __future__ import annotations

import dataclasses
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from tests.chaos.proxy import Proxy
from tests.ledger import VARIABLE
from tests.rig.processes import ROOT, Process
from tests.rig.site import Site, own_server
from tools.machine import command_line
from tools.postgres import PostgresServer

TABLES: Final = """
CREATE TABLE chaos_effects (job_id bigint NOT NULL, claim integer NOT NULL, token text NOT NULL);
CREATE TABLE chaos_orders (token text NOT NULL);
INSERT INTO tenant_config (tenant_id, quota_weight, max_concurrent_jobs, priority_boost)
    VALUES (1, 10, 3, 0), (2, 20, 2, 0), (3, 5, NULL, 0);
INSERT INTO queue_config (queue_name, paused) VALUES ('default', false), ('other', false);
"""


@dataclass
class Place:
    """One process of the site, which is restarted under the same name, behind a proxy.

    Attributes:
        name: of the place.
        command: a module and its arguments.
        proxy: between the process and the server, if any.
        processes: all so far. The last is the current one.
        code: the folder that its next process runs in.
    """

    name: str
    command: tuple[str, ...]
    proxy: Proxy | None
    processes: list[Process] = field(default_factory=list)
    code: Path = ROOT

    @property
    def is_alive(self) -> bool:
        """True while its process runs, or is suspended."""
        return bool(self.processes) and self.running.poll() is None

    @property
    def running(self) -> Process:
        """The process that was started here last."""
        return self.processes[-1]


@dataclass(kw_only=True)
class ChaosSite(Site):
    """A site that restarts its processes, as a process manager does.

    Attributes:
        server: of its own. ``connect`` and ``manage`` reach it without a proxy.
        resources: closed when the site is removed.
        former_servers: those that a standby has replaced.
        places: of all processes.
    """

    server: PostgresServer
    resources: ExitStack = field(default_factory=ExitStack)
    former_servers: list[PostgresServer] = field(default_factory=list)
    places: list[Place] = field(default_factory=list)
    _starting: threading.RLock = field(default_factory=threading.RLock)

    def create_tables(self) -> None:
        """Migrate, and add the tables of the chaos jobs."""
        self.run("migrate")
        with self.connect() as connection:
            connection.execute(TABLES)

    def named(self, name: str) -> list[Place]:
        """Return the places of the workers, of maintenance or of the producers."""
        return [place for place in self.places if place.name.startswith(name)]

    def start_at(self, place: Place) -> None:
        """Start a new process at a place, without stopping the one before."""
        with self._starting:
            name = f"{place.name}.{len(place.processes) + 1}"
            module, *arguments = (part.format(name=name) for part in place.command)
            port = place.proxy.port if place.proxy else self.server.port
            url = self.database_url.replace(f":{self.server.port}/", f":{port}/")
            process = dataclasses.replace(self, database_url=url, code=place.code).start(
                *arguments, module=module, name=name
            )
            place.processes.append(process)

    def replace(self, place: Place) -> None:
        """Start a new process at a place, and stop the one before gracefully."""
        with self._starting:
            if place.is_alive:
                place.running.terminate()
                self.start_at(place)

    def switch_to(self, server: PostgresServer) -> None:
        """Use a promoted standby from now on."""
        with self._starting:
            self.former_servers.append(self.server)
            self.server = server
            self.database_url = server.url()

    def revive(self) -> None:
        """Restart every process that has exited."""
        with self._starting:
            for place in self.places:
                if not place.is_alive:
                    self.start_at(place)

    def stop(self, *names: str) -> None:
        """Stop some processes gracefully, and wait for them to exit."""
        chosen = [place for place in self.places if place.name.startswith(names)]
        for place in chosen:
            place.running.terminate()
        for place in chosen:
            place.running.wait()

    def manage(self, *arguments: str) -> None:
        """Run a management command, which may fail."""
        self.start(*arguments).popen.wait()

    def survivors(self) -> list[int]:
        """Return the ids of all running processes of the site, children included."""
        mark = f"{VARIABLE}={self.ledger}\0".encode()
        found = []
        for path in Path("/proc").glob("[0-9]*/environ"):
            # It may exit while we inspect it.
            with suppress(OSError):
                if mark in path.read_bytes():
                    found.append(int(path.parent.name))
        return found

    def children(self) -> list[int]:
        """Return the ids of Python processes that the processes of the site have started."""
        others = set(self.survivors()) - {process.pid for process in self.processes()}
        return sorted(pid for pid in others if "python" in command_line(pid))

    def processes(self) -> Iterator[Process]:
        """Return the current and past processes of all places."""
        for place in self.places:
            yield from place.processes


@contextmanager
def site(
    folder: Path,
    *,
    workers: int = 3,
    supervisors: int = 0,
    maintenance: int = 2,
    producer: Sequence[str] = (),
    has_network: bool = True,
    mutant: str = "",
    preloads: bool = False,
) -> Iterator[ChaosSite]:
    """Create a site without starting its processes, and remove all of it afterward.

    Args:
        folder: for logs and the ledger.
        workers: how many processes, supervisors not counted.
        supervisors: how many, with two workers each.
        maintenance: how many.
        producer: arguments of tests.chaos.producer for two producers; none without.
            ``{name}`` stands for the name of the process.
        has_network: each process has a proxy.
        mutant: of every process, see tests.chaos.mutants.
        preloads: workers get ``--preload``.
    """
    with ExitStack() as stack:
        server = stack.enter_context(own_server(deadlock_timeout="500ms", log_statement="none"))
        environment = {
            "DJANGO_SETTINGS_MODULE": "tests.chaos.settings",
            "PGJOBS_CHAOS_MUTANT": mutant,
        }
        made = ChaosSite(
            folder, server.url(), environment=environment, server=server, resources=stack
        )
        worker = ("django", "pgjobs_worker", *(["--preload"] if preloads else []))
        commands = {
            "worker": (workers, worker),
            "worker_pair": (supervisors, (*worker, "--processes", "2")),
            "maintenance": (maintenance, ("django", "pgjobs_maintain")),
            "producer": (2 if producer else 0, ("tests.chaos.producer", *producer)),
        }
        for name, (count, command) in commands.items():
            for number in range(count):
                proxy = stack.enter_context(Proxy(server.port)) if has_network else None
                made.places.append(Place(f"{name}{number}", command, proxy))
        with closing(made):
            made.create_tables()
            yield made
