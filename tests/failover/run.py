"""Failover run: switch over, kill the new primary, wait until every job has finished, check."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from threading import Event
from typing import Final

import psycopg

from tests.chaos.run import drain, leave
from tests.chaos.site import ChaosSite, Place
from tests.chaos.verdict import Verdict, judge
from tests.failover.cluster import Node, cluster, wait_for
from tests.ledger import read_ledger

COMMANDS: Final = {
    "worker0": ("django", "pgjobs_worker"),
    "worker1": ("django", "pgjobs_worker"),
    "maintenance0": ("django", "pgjobs_maintain"),
    "producer0": ("tests.failover.producer",),
}

#: How many more handlers must start and end for the site to count as working.
JOBS: Final = 100

#: Seconds to watch for an alert: a problem gets one after 30, at the next check.
ALERT_WITHIN: Final = 45

#: The verdict checks that it misses no scheduled time.
SCHEDULE: Final = """
INSERT INTO cron_schedules (name, job_name, cron_expression, catch_up, overlap)
VALUES ('every second', 'tests.chaos.jobs.tick', '* * * * * *', 'catch_up', 'allow')
"""

#: The longest gap between two values of a column that ends in a given period.
PAUSE: Final = """
SELECT round(extract(epoch FROM max(gap)), 1)::float
FROM (SELECT {0} AS at, {0} - lag({0}) OVER (ORDER BY {0}) AS gap FROM jobs_completed) AS gaps
WHERE at BETWEEN %s AND %s
"""

IS_WATCHED: Final = "SELECT FROM pgjobs_alerts WHERE expires_at > now()"

PRINT_ID: Final = """
from django_pgjobs.store.copies.installation import read_installation
print(read_installation("default").routes[0])
"""


def run_failover(folder: Path) -> Verdict:
    """Play both events, and check that no promise was broken.

    Args:
        folder: an empty directory for the logs and the ledger.
    """
    with cluster(folder) as (first, second), _site(folder, first, second) as made:
        installation, problems = _installation_id(made), []
        made.revive()
        _see_jobs_run(made)

        switched_at = _announce("switching over")
        first.hand_over(second)
        wait_for(second.is_primary, "the standby is promoted")
        Event().wait(ALERT_WITHIN)
        wait_for(second.has_standby, "the old primary is a standby")
        with psycopg.connect(second.url()) as connection:
            if not connection.execute(IS_WATCHED).rowcount:
                problems.append("no process checks for alerts after the switchover")
        problems += [f"the switchover sent an alert: {one}" for one in _alerts(made)]
        if _installation_id(made) != installation:
            problems.append("the switchover changed the installation id")

        killed_at = _announce("killing the primary")
        second.kill()
        wait_for(first.is_primary, "the standby is promoted")
        second.start()
        _see_jobs_run(made)
        wait_for(first.has_standby, "the killed primary is a standby")

        ended_at = _announce("waiting for the last jobs")
        problems += [f"{place.name} has exited" for place in made.places if not place.is_alive]
        made.stop("producer")
        drain(made)
        verdict = judge(made)
        if set(verdict.figures["finished"]) != {"completed"}:
            problems.append(f"not all jobs completed: {verdict.figures['finished']}")
        verdict.problems += problems
        verdict.figures |= {
            "pauses in the switchover": _pauses(made, switched_at, killed_at),
            "pauses after the kill": _pauses(made, killed_at, ended_at),
            "alerts": _alerts(made),
        }
        leave(made, verdict)
        return verdict


@contextmanager
def _site(folder: Path, primary: Node, standby: Node) -> Iterator[ChaosSite]:
    """Create a site whose processes know both nodes, without starting them."""
    environment = {
        "DJANGO_SETTINGS_MODULE": "tests.failover.settings",
        "PGJOBS_FAILOVER_PORTS": f"{primary.port},{standby.port}",
        "PGJOBS_FAILOVER_MAIL": str(folder / "mail"),
    }
    places = [Place(name, command, None) for name, command in COMMANDS.items()]
    made = ChaosSite(
        folder,
        primary.url(),
        environment=environment,
        server=primary,
        former_servers=[standby],
        places=places,
    )
    with closing(made):
        made.create_tables()
        with made.connect() as connection:
            connection.execute(SCHEDULE)
        yield made


def _announce(step: str) -> datetime:
    now = datetime.now(UTC)
    print(f"{now:%T} {step}", flush=True)
    return now


def _see_jobs_run(made: ChaosSite) -> None:
    wanted = len(read_ledger(made.ledger).events) + 2 * JOBS
    wait_for(lambda: len(read_ledger(made.ledger).events) >= wanted, "jobs run")


def _installation_id(made: ChaosSite) -> str:
    return made.run("shell", "--no-imports", "--command", PRINT_ID).splitlines()[-1]


def _alerts(made: ChaosSite) -> list[str]:
    """Return the subjects of the emails that were sent."""
    mail = "".join(path.read_text() for path in sorted(made.folder.glob("mail/*")))
    return re.findall(r"(?m)^Subject:\s+(.*)", mail)


def _pauses(made: ChaosSite, start: datetime, end: datetime) -> dict[str, float]:
    """Return for how many seconds no job was enqueued, and none finished."""
    with made.connect() as connection:
        return {
            name: connection.execute(PAUSE.format(column).encode(), [start, end]).fetchall()[0][0]
            for name, column in (("enqueues", "created_at"), ("jobs", "completed_at"))
        }
