"""Cases: where an outage starts, and what kind it is."""

from __future__ import annotations

from dataclasses import dataclass, field

LOST = "lost-connection"
STANDBY = "standby"
READ_ONLY = "read-only"
NO_CONNECTIONS = "no-connections"
SHUTDOWN = "shutdown"
FULL_DISK = "full-disk"
FULL_POOL = "full-pool"
KINDS = (LOST, STANDBY, READ_ONLY, NO_CONNECTIONS, SHUTDOWN, FULL_DISK, FULL_POOL)

BEFORE, AFTER = "before", "after"
NEW_CONNECTION, NEW_PROCESS = "new connection", "new process"
WORKER, MAINTENANCE = "worker", "maintenance"

#: The sender of statements on Django's connections, which handlers use.
DJANGO = "django"


@dataclass(frozen=True)
class Statement:
    """A statement as a proxy sees it.

    Attributes:
        number: 2 for the second time that the handlers of a part send it, and so on.
        commits: it is a COMMIT, or a write outside a transaction.
        in_transaction: a transaction was open when it was sent.
    """

    process: str
    sender: str
    name: str
    number: int = 1
    writes: bool = field(default=False, compare=False)
    commits: bool = field(default=False, compare=False)
    in_transaction: bool = field(default=False, compare=False)
    has_rows: bool = field(default=False, compare=False)

    def __str__(self):
        sender = ".".join(dict.fromkeys([self.process, self.sender]))
        return f"{sender}:{self.name}" + (f"@{self.number}" if self.number > 1 else "")


@dataclass(frozen=True)
class Point:
    """A statement, and the part of the workload that sends it.

    Attributes:
        needs: a NEW_CONNECTION or a NEW_PROCESS, if it isn't sent otherwise.
        is_reliable: each run without an outage has sent it.
    """

    part: str
    statement: Statement
    needs: str
    is_reliable: bool


@dataclass(frozen=True)
class Case:
    """An outage that starts before a statement reaches the server, or after it has committed."""

    point: Point
    kind: str
    when: str

    def __str__(self):
        where = f"--part {self.point.part} --statement {self.point.statement}"
        return f"{where} --kind {self.kind} --when {self.when}"


def cases_at(point):
    """Return the cases that a server can present at a point.

    A read has no commit, and a statement in a transaction shares the cases of its COMMIT. Neither
    a read nor an open transaction notices that the server has become read-only.
    """
    statement = point.statement
    is_noticed = {
        READ_ONLY: statement.name == "BEGIN"
        or (statement.writes and not statement.in_transaction),
        FULL_DISK: statement.writes or statement.commits,
    }
    before = [Case(point, kind, BEFORE) for kind in KINDS if is_noticed.get(kind, True)]
    return before + [Case(point, kind, AFTER) for kind in KINDS if statement.commits]
