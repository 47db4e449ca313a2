"""EXPLAIN: read the planner's plan of a statement."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import psycopg

from ..connections.placeholders import PLACEHOLDER
from ..sql import statement, statement_names

#: Rare or optional statements that may scan a whole table: tenant moves, the count before a bulk
#: action, deleting whole days of history, the final check of --until-empty, max_backlog, the
#: search for a Celery task whose send is in doubt or for the children of a cancelled workflow,
#: the list of applied migrations, and the checks of migrate on the stored jobs.
_MAY_READ_ALL = (
    "move/",
    "administer/count_unfinished_jobs",
    "children/list_children",
    "maintain/lock_expired_history",
    "celery_tasks/find_sent_task",
    "claim/find_work_left",
    "handlers/list_applied_migrations",
    "observe/count_unrunnable_jobs",
    "observe/has_run_jobs",
    "quotas/count_backlogs",
)


def routine_statements() -> list[str]:
    """Return the names of all statements except those that may scan a whole table."""
    return [name for name in statement_names() if not name.startswith(_MAY_READ_ALL)]


def explain(
    connection: psycopg.Connection[Any], name: str, values: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the plan of a statement without executing it. Missing ``values`` are null."""
    text = statement(name)
    params = {key: values.get(key) for key in PLACEHOLDER.findall(text) if key}
    # EXPLAIN does not accept server-side parameters.
    cursor = psycopg.ClientCursor(connection)
    # Behind a pooler, only a transaction has the role and the planner settings of a worker.
    with connection.transaction():
        cursor.execute(f"EXPLAIN (FORMAT JSON) {text}", params)
    ((plans,),) = cursor.fetchall()
    plan: dict[str, Any] = plans[0]["Plan"]
    return plan


def psql_scripts() -> dict[str, str]:
    """Return a script that explains each statement, by its name in ``pg_stat_activity``."""
    return {name.rpartition("/")[2]: _psql_script(statement(name)) for name in statement_names()}


def _psql_script(text: str) -> str:
    variables = [f"\\set {key} NULL\n" for key in dict.fromkeys(PLACEHOLDER.findall(text)) if key]
    body = PLACEHOLDER.sub(lambda match: f"(:{match[1]})" if match[1] else "%", text)
    return f"{''.join(variables)}EXPLAIN\n{body};"
