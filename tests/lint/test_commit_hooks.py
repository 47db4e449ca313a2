"""The package has only the commit hooks that are listed here, because a crash can skip any.

Before you add one, make sure that the transaction itself stores the effect, and add a case to
``tests/producer/test_lost_commit_hooks.py``. docs/internals/guarantees.md states the rule.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

PACKAGE = Path(__file__).parents[2] / "django_pgjobs"

#: Each function that registers a hook, and what happens if that hook never runs.
HOOKS = {
    "operations/actions/cancellations.py: send_cancelled": "The signal isn't sent.",
    "operations/actions/erasure.py: delete_files_of": "A second erasure deletes the files.",
    "operations/actions/force_stops.py: force_stop": (
        "The job is stopped, but this process doesn't end its handler's sessions."
    ),
    "operations/actions/redrives.py: cancel_waiting_hooks": "The signal isn't sent.",
    "celery/broker/bus_channel.py: _after_commit": "A control message or an event isn't sent.",
    "celery/broker/revoking.py: _mark_on_commit": "A worker stores the revocation's result.",
    "celery/broker/waiting.py: note_revoked": "Nothing: the hook only marks the transaction.",
    "celery/broker/waiting.py: note_sent": "Nothing: the hook only marks the transaction.",
    "celery/lane.py: send": "The job is lost. This is the exception to the rule.",
    "handler/transactions.py: open": "Nothing: it sets a flag in this process.",
    "handler/steps/records.py: _save": "The job's next step resets its attempts.",
    "mail/repeats.py: _remember_on_commit": "A retry queues the mail again.",
    "producer/gates/after_commit.py: unblock_after_commit": "Maintenance unblocks the jobs.",
    "producer/gates/late_members.py: cancel_added_members": "The signal isn't sent.",
    "producer/handles/messages.py: _write": "Maintenance resumes the job.",
    "producer/keys/replacement.py: _change_duplicates": (
        "The old job is still superseded, unless its successor is erased while it runs."
    ),
    "producer/keys/replacement.py: _take_key_after_commit": (
        "The new job runs. To find it as a duplicate, pgjobs_enqueue() has to read job_places."
    ),
}


def find_hooks(node: ast.AST, function: str = "") -> Iterator[str]:
    """Yield the name of the enclosing function for each call of ``on_commit``."""
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
        function = function or node.name
    if isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2] == "on_commit":
        yield function
    for child in ast.iter_child_nodes(node):
        yield from find_hooks(child, function)


def test_each_commit_hook_is_listed():
    found = [
        f"{path.relative_to(PACKAGE).as_posix()}: {function}"
        for path in PACKAGE.rglob("*.py")
        if "on_commit(" in (source := path.read_text(encoding="utf-8"))
        for function in find_hooks(ast.parse(source))
    ]

    # This is Django's method, wrapped to note who calls it.
    found.remove("producer/keys/callers.py: record_hook_callers")
    assert sorted(found) == sorted(HOOKS), __doc__


@pytest.mark.parametrize(
    "call", ["transaction.on_commit(f)", "on_commit(f)", "connections[alias].on_commit(f)"]
)
def test_each_way_to_register_a_hook_is_found(call):
    assert list(find_hooks(ast.parse(f"def save():\n    {call}\n    {call}"))) == ["save"] * 2
