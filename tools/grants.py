#!/usr/bin/env python3
"""Derive the GRANTs of each role from the statements that its processes execute.

    make grants

The planner lists for each statement which columns of which tables it reads and writes. Which
process executes which statements follows from the imports. So a new table, column or statement
needs no thought, only this command; a test compares its output with
``django_pgjobs/operations/access/grants.sql``.
"""

from __future__ import annotations

import ast
import re
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from importlib.resources import files
from pathlib import Path
from typing import Any, Final

import psycopg

if __package__ in {None, ""}:
    sys.path[0] = str(Path(__file__).resolve().parent.parent)

# Use the installed package: the wheel's tests have no source tree.
PACKAGE: Final = Path(str(files("django_pgjobs")))
TARGET: Final = PACKAGE / "operations" / "access" / "grants.sql"

#: What each role is for, and the packages that its processes run.
ROLES: Final[Mapping[str, tuple[str, tuple[str, ...]]]] = {
    "producer": ("enqueues jobs", ("producer",)),
    "worker": (
        "runs jobs, which may enqueue others",
        ("worker", "celery", "producer", "definitions", "handler", "monitoring/alerts"),
    ),
    "admin": (
        "the site with its admin, and the commands of operators",
        ("admin", "operations", "monitoring", "producer", "definitions", "handler"),
    ),
}

#: Producers leave unblocking and late members to workers and maintenance, as both finish jobs.
#: They read output only with a grant of their own, like results. Only handlers have next runs.
#: The owner of the tables moves tenants, adopts copies and marks the database.
#: Workers write no schedules.
LEFT_OUT: Final = {
    "worker": {"schedule_keys.py"},
    "admin": {"copies.py", "environment.py", "tenant_moves.py"},
    "producer": {"dependents.py", "late_members.py", "next_runs.py", "output.py", "unblocking.py"},
}

#: Privileges that are granted per column. All others are granted per table.
BY_COLUMN: Final = {"producer": {"SELECT", "INSERT", "UPDATE"}, "worker": {"UPDATE"}}

#: Calls that run every statement of the functions written in PL/pgSQL, in a transaction that is
#: rolled back. Triggers run with what fires them. The two insert functions need no more than the
#: statements that producers send without them.
CALLS: Final[Mapping[str, tuple[str, ...]]] = {
    "pgjobs_lagging_sequences": ("SELECT pgjobs_lagging_sequences()",),
    "pgjobs_override_of": ("SELECT pgjobs_override_of('limit x/1')",),
    "pgjobs_overridden_gates": ("SELECT pgjobs_overridden_gates('a', 'b', 1)",),
    "room_under_cap": ("SELECT room_under_cap(1)",),
    "pgjobs_enqueue": (
        "SELECT pgjobs_enqueue('x', idempotency_key => 'x', group_key => 'x')",
        "SELECT pgjobs_enqueue('x', idempotency_key => 'x')",
    ),
    "pgjobs_after_end": (
        "INSERT INTO job_hooks VALUES ('x', 'y', NULL, 'default', 0, 1)",
        "SELECT pgjobs_after_end(jsonb_populate_record(NULL::jobs_completed, '"
        '{"id": 1, "status": "dead", "job_name": "x", "tenant_id": 0, "payload": {}, '
        '"payload_version": 1, "meta": {"language": "de"}}'
        "')), enqueue_hook(1, 'dead', 'x', 0, '{}', 1, NULL)",
    ),
    "pgjobs_waits_for_group": ("SELECT pgjobs_waits_for_group(0, 'group 0/x')",),
    "pgjobs_owes_arguments": ("SELECT pgjobs_owes_arguments(0, 'key 0/x', 'w', now())",),
    "pgjobs_batch_has_reader": ("SELECT pgjobs_batch_has_reader(1)",),
    "pgjobs_find_finished": ("SELECT pgjobs_find_finished('{0}')", "TABLE pgjobs_id_ranges"),
    "pgjobs_read_finished": ("SELECT pgjobs_read_finished('{0}')", "TABLE jobs_completed"),
    "pgjobs_last_ending": ("SELECT pgjobs_last_ending(0, 0, 1)",),
    "pgjobs_periods_to_search": ("SELECT pgjobs_periods_to_search('{0}', 'members')",),
    "pgjobs_read_members": ("SELECT pgjobs_read_members(0, true)",),
    "pgjobs_close_batch": (
        "INSERT INTO job_batches (id) VALUES (0)",
        "SELECT pgjobs_close_batch(0), pgjobs_close_batch(-1)",
    ),
    "enqueue_hook": (
        "INSERT INTO job_hooks VALUES ('x', 'y', NULL, 'default', 0, 1)",
        "SELECT enqueue_hook(1, 'dead', 'x', 0, '{}', 1, jsonb_build_object('language', 'de'))",
    ),
}
TRIGGERS: Final[Mapping[str, tuple[str, ...]]] = {
    "jobs_completed": ("UPDATE job_batches SET is_chronological = false WHERE id = 0",),
    "job_places": (
        "INSERT INTO job_places (gate, job_id) VALUES ('group 0/x', 1)",
        "INSERT INTO job_places (gate, job_id) VALUES ('debounce 0/x', 1)",
        "SET CONSTRAINTS ALL IMMEDIATE",
    ),
}

#: Columns that are visible only to roles that may see job arguments.
PRIVATE: Final = frozenset(
    {
        "cancel_reason",
        "cause_gate",
        "costs",
        "cursor",
        "details",
        "error_message",
        "facts",
        "gate",
        "group_key",
        "held_by",
        "idempotency_key",
        "inspection",
        "log",
        "meta",
        "origin",
        "pause_reason",
        "payload",
        "progress",
        "reason",
        "result",
        "tenant_key",
        "traceback",
        "waits_for",
        # Keys of breakers are values of arguments, and batches are named after their subjects.
        "admin_audit_log.subject",
        "breakers.name",
        "job_batches.name",
        "outcome_counts.subject",
        # An alert that has not been delivered yet may quote the reason for a pause.
        "pgjobs_alerts.state",
        "pgjobs_output.text",
        # In a loop, the name of a step has an id.
        *(f"pgjobs_messages.{name}" for name in ("name", "topic", "key")),
        *(f"pgjobs_steps.{name}" for name in ("name", "topics", "message", "error")),
    }
)

_BITS: Final = {"INSERT": 1, "SELECT": 2, "UPDATE": 4, "DELETE": 8}
_COLUMNS: Final = {"SELECT": 0, "INSERT": 1, "UPDATE": 2}

#: System columns come before the first of a table in the planner's sets.
_OFFSET: Final = 7

#: For a lock or a count, a privilege on any column is enough.
_ANY: Final = ""

_PERMISSIONS: Final = re.compile(
    r"\{RTEPERMISSIONINFO :relid (\d+) :inh \w+ :requiredPerms (\d+) :checkAsUser \d+ "
    r":selectedCols \(b([\d ]*)\) :insertedCols \(b([\d ]*)\) :updatedCols \(b([\d ]*)\)\}"
)


@dataclass
class Rights:
    """What a role needs: columns by table and privilege, and sequences."""

    columns: defaultdict[tuple[str, str], set[str]] = field(
        default_factory=lambda: defaultdict(set)
    )
    sequences: defaultdict[str, set[str]] = field(default_factory=lambda: defaultdict(set))

    def update(self, other: Rights) -> None:
        """Add the privileges of another instance."""
        for key, columns in other.columns.items():
            self.columns[key] |= columns
        for name, privileges in other.sequences.items():
            self.sequences[name] |= privileges


def statements_of(role: str) -> set[str]:
    """Return the names of the statements that the processes of a role execute."""
    by_function = _statements_by_function()
    # Every role may send Celery's events and Broadcast tasks. Reading also allows remote control.
    found = {"celery_bus/write_bus"} | (set() if role == "producer" else {"celery_bus/read_bus"})
    paths = {path for package in ROLES[role][1] for path in (PACKAGE / package).rglob("*.py")}
    # A role that sends Celery tasks may start a chord, revoke tasks, and read or delete results.
    paths |= {*(PACKAGE / "celery").glob("result*.py"), PACKAGE / "celery/broker/revoking.py"}
    if "monitoring/alerts" in ROLES[role][1]:
        _add_with_siblings(PACKAGE / "monitoring/status/health.py", paths)
    else:
        paths -= {*(PACKAGE / "monitoring/alerts").glob("*.py")}
    for path in paths:
        if path.name not in LEFT_OUT.get(role, ()):
            for name in _imports_of_store(path):
                found |= by_function.get(name, set())
    return found


def _add_with_siblings(path: Path, paths: set[Path]) -> None:
    """Add a module, and those of ``monitoring`` that it imports, directly or indirectly."""
    if path.exists() and path not in paths and path.is_relative_to(PACKAGE / "monitoring"):
        paths.add(path)
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.ImportFrom) and node.level:
                folder = path.parents[node.level - 1]
                for name in [node.module] if node.module else [one.name for one in node.names]:
                    _add_with_siblings(folder / f"{name.replace('.', '/')}.py", paths)


def _statements_by_function() -> dict[str, set[str]]:
    """Return the statements that each store function executes, directly or indirectly."""
    from django_pgjobs.store.sql import statement_names  # noqa: PLC0415

    names = set(statement_names())
    functions = {
        node.name: node
        for path in (PACKAGE / "store").rglob("*.py")
        for node in ast.parse(path.read_text()).body
        if isinstance(node, ast.FunctionDef)
    }
    direct = {
        name: {str(one.value) for one in ast.walk(node) if isinstance(one, ast.Constant)} & names
        for name, node in functions.items()
    }
    calls = {
        name: {one.id for one in ast.walk(node) if isinstance(one, ast.Name)} & functions.keys()
        for name, node in functions.items()
    }

    def reached(name: str, seen: set[str]) -> set[str]:
        if name in seen:
            return set()
        seen.add(name)
        return direct[name].union(*(reached(other, seen) for other in calls[name]))

    return {name: reached(name, set()) for name in functions}


def _imports_of_store(path: Path) -> Iterator[str]:
    nodes = list(ast.walk(ast.parse(path.read_text())))
    names = {
        alias.name
        for node in nodes
        if isinstance(node, ast.ImportFrom) and "store" in (node.module or "").split(".")
        for alias in node.names
    }
    yield from names
    # A name may be a whole module, whose functions are used as attributes.
    for node in nodes:
        if isinstance(node, ast.Attribute) and getattr(node.value, "id", None) in names:
            yield node.attr


class Planner:
    """Asks the planner which privileges a statement needs.

    Args:
        connection: an autocommit connection as the owner of the tables.
    """

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self._connection = connection
        self._plans: list[str] = []
        connection.add_notice_handler(
            lambda notice: self._plans.append(notice.message_detail or "")
        )
        connection.execute("SET client_min_messages = log")
        connection.execute("SET debug_pretty_print = off")
        connection.execute("SET debug_print_plan = on")
        tables = connection.execute(
            "SELECT class.oid, class.relname, class.relkind::text, "
            "array(SELECT attname::text FROM pg_attribute "
            "WHERE attrelid = class.oid AND attnum > 0 ORDER BY attnum), "
            "array(SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = class.oid) "
            "FROM pg_class AS class "
            # With the sequences of identity columns.
            "WHERE regexp_replace(class.relname, '_id_seq$', '') = ANY (%s)",
            [our_relations()],
        ).fetchall()
        self.tables = {
            oid: (name, columns) for oid, name, kind, columns, _ in tables if kind != "S"
        }
        self._sequences = {oid: name for oid, name, kind, _, _ in tables if kind == "S"}
        self._defaults = {name: " ".join(defaults) for _, name, _, _, defaults in tables}
        self._functions = {name: self._run(calls) for name, calls in CALLS.items()}
        self._triggers = {name: self._run(calls) for name, calls in TRIGGERS.items()}

    def explain(self, text: str) -> Rights:
        """Return the privileges that a statement and the functions that it calls need."""
        rights = self._collect([f"EXPLAIN (GENERIC_PLAN) {text}"])
        for name, needed in self._functions.items():
            if f"{name}(" in text:
                rights.update(needed)
        self._add_sequences(rights, text)
        for name, needed in self._triggers.items():
            if (name, "INSERT") in rights.columns:
                rights.update(needed)
        return rights

    def _run(self, calls: Iterable[str]) -> Rights:
        # A cached plan is not printed again.
        self._connection.execute("DISCARD PLANS")
        with self._connection.transaction(force_rollback=True):
            rights = self._collect(calls)
        bodies = self._connection.execute(
            "SELECT prosrc FROM pg_proc WHERE proname = ANY (%s)",
            [[found for call in calls for found in re.findall(r"(\w+)\(", call)]],
        )
        self._add_sequences(rights, " ".join(body for (body,) in bodies.fetchall()))
        return rights

    def _collect(self, statements: Iterable[str]) -> Rights:
        self._plans.clear()
        for text in statements:
            self._connection.execute(text)
        rights = Rights()
        for found in _PERMISSIONS.finditer(" ".join(" ".join(self._plans).split())):
            self._add(rights, int(found[1]), int(found[2]), found.groups()[2:])
        return rights

    def _add(self, rights: Rights, oid: int, required: int, sets: tuple[str, ...]) -> None:
        if oid in self._sequences:
            rights.sequences[self._sequences[oid]].add("SELECT")
        if oid not in self.tables:
            return
        name, columns = self.tables[oid]
        for privilege, bit in _BITS.items():
            if not required & bit:
                continue
            numbers = (
                [int(one) - _OFFSET for one in sets[_COLUMNS[privilege]].split()]
                if privilege in _COLUMNS
                else []
            )
            # Zero is the whole row.
            named = (
                set(columns) if 0 in numbers else {columns[one - 1] for one in numbers if one > 0}
            )
            rights.columns[name, privilege] |= named or {_ANY}

    def _add_sequences(self, rights: Rights, text: str) -> None:
        inserted = [table for table, privilege in rights.columns if privilege == "INSERT"]
        text += " ".join(self._defaults[table] for table in inserted)
        for name in re.findall(r"nextval\('(\w+)'", text):
            rights.sequences[name].add("USAGE")
        for name in re.findall(r"setval\(\s*'(\w+)'", text):
            rights.sequences[name].add("UPDATE")


def derive(connection: psycopg.Connection[Any]) -> str:
    """Return the text of ``grants.sql``.

    Args:
        connection: to a database with our tables, as their owner, on PostgreSQL 18; autocommit.
    """
    planner = Planner(connection)
    parts = [_HEADER]
    for role, (purpose, _) in ROLES.items():
        rights = Rights()
        for name in sorted(statements_of(role)):
            rights.update(planner.explain(_numbered(name)))
        if role == "admin":
            _add_pages(rights)
        if role == "producer":
            # What get_job() reads through the ORM.
            rights.columns["jobs_completed", "SELECT"] |= {"job_name", "tenant_id", "meta"}
            rights.columns["job_attempts", "SELECT"].add("finished_at")
        else:
            # They check whether the migrations have been applied, and whose database it is.
            rights.columns[_MIGRATIONS, "SELECT"].add(_ANY)
            rights.columns["pgjobs_environment", "SELECT"].add(_ANY)
        parts.append(f"\n-- {role}: {purpose}.\n" + "".join(_lines(role, rights, planner)))
    parts.append("\n-- reader: dashboards, without the arguments, results and errors of jobs.\n")
    for name, columns in sorted(planner.tables.values()):
        shown = [column for column in columns if PRIVATE.isdisjoint({column, f"{name}.{column}"})]
        if name == _MIGRATIONS or not shown:
            continue
        parts.append(
            _grant(
                [f"SELECT ({', '.join(shown)})" if len(shown) < len(columns) else "SELECT"],
                name,
                "reader",
            )
        )
    return "".join(parts)


_MIGRATIONS: Final = "django_migrations"

_HEADER: Final = """\
-- What each role needs to do its work, and no more. Written by `make grants`.
"""


def our_relations() -> list[str]:
    """Return the names of our tables and sequences, and of Django's record of migrations."""
    from django_pgjobs.store.ddl import created_names  # noqa: PLC0415

    names = created_names(kinds=["TABLE", "SEQUENCE"])
    return [*sorted(name for name in names if not name.endswith("_default")), _MIGRATIONS]


def _numbered(name: str) -> str:
    from django_pgjobs.store.connections.placeholders import numbered  # noqa: PLC0415
    from django_pgjobs.store.sql import statement  # noqa: PLC0415

    return numbered(statement(name))[0].decode()


def _add_pages(rights: Rights) -> None:
    """Add what the admin and ``operations`` do through the ORM."""
    from django.contrib import admin  # noqa: PLC0415

    from django_pgjobs.admin.common.base import ReadOnlyAdmin  # noqa: PLC0415

    for model, page in admin.site._registry.items():
        if model._meta.app_label == "django_pgjobs":
            privileges = ["SELECT"]
            if not isinstance(page, ReadOnlyAdmin):
                privileges += ["INSERT", "UPDATE", "DELETE"]
            for privilege in privileges:
                columns = {str(one.column) for one in model._meta.concrete_fields}
                rights.columns[model._meta.db_table, privilege] |= columns
    # The audit log, bulk actions, pausing a queue, draining a worker, and pgjobs_encrypt.
    for key in (
        ("admin_audit_log", "INSERT"),
        ("bulk_acts", "SELECT"),
        ("bulk_acts", "INSERT"),
        ("bulk_acts", "UPDATE"),
        ("job_workers", "UPDATE"),
        *(("pgjobs_form_posts", privilege) for privilege in _BITS),
        ("pgjobs_job_pauses", "INSERT"),
        ("pgjobs_job_pauses", "DELETE"),
        ("pgjobs_job_periods", "SELECT"),
        ("pgjobs_limit_overrides", "INSERT"),
        ("pgjobs_limit_overrides", "UPDATE"),
        ("pgjobs_limit_overrides", "DELETE"),
        ("pgjobs_messages", "UPDATE"),
        ("pgjobs_output", "UPDATE"),
        ("queue_config", "INSERT"),
        ("queue_config", "UPDATE"),
    ):
        rights.columns[key].add(_ANY)
    for table in ("jobs_active", "jobs_completed"):
        rights.columns[table, "UPDATE"].add("payload")


def _lines(role: str, rights: Rights, planner: Planner) -> Iterator[str]:
    order = dict(planner.tables.values())
    for table in sorted({table for table, _ in rights.columns}):
        privileges = []
        for privilege in ("SELECT", "INSERT", "UPDATE", "DELETE"):
            columns = rights.columns.get((table, privilege))
            if columns is None:
                continue
            listed = [column for column in order[table] if column in columns] or order[table][:1]
            is_listed = privilege in BY_COLUMN.get(role, ()) and len(listed) < len(order[table])
            privileges.append(f"{privilege} ({', '.join(listed)})" if is_listed else privilege)
        yield _grant(privileges, table, role)
    by_privileges = defaultdict(list)
    for name, needed in rights.sequences.items():
        by_privileges[", ".join(sorted(needed))].append(name)
    for privileges_, names in sorted(by_privileges.items()):
        yield _grant([privileges_], f"SEQUENCE {', '.join(sorted(names))}", role)


def _grant(privileges: list[str], target: str, role: str) -> str:
    return f'GRANT {", ".join(privileges)} ON {target} TO :"{role}";\n'


def main() -> int:
    """Write ``grants.sql``."""
    import os  # noqa: PLC0415

    from tools.postgres import PostgresServer  # noqa: PLC0415

    with PostgresServer.ephemeral(settings={"fsync": False}) as server:
        os.environ["DATABASE_URL"] = server.url()
        os.environ.setdefault("DJANGO_SETTINGS_MODULE", "tests.settings")
        import django  # noqa: PLC0415
        from django.core.management import call_command  # noqa: PLC0415

        django.setup()
        call_command("migrate", verbosity=0)
        with psycopg.connect(server.url(), autocommit=True) as connection:
            TARGET.write_text(derive(connection))
    return 0


if __name__ == "__main__":
    sys.exit(main())
