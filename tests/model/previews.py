"""Apply an action to a filter in each way that an operator can, and check that way's preview.

``results`` is what the model did with each job that matches, such as "redriven" or "skipped".
"""

from __future__ import annotations

import json
import re
from inspect import signature
from io import StringIO

from django.core.management import CommandError, call_command
from django.utils import timezone

from django_pgjobs import operations
from django_pgjobs.models import BulkAct
from django_pgjobs.monitoring import diagnose
from tests.model.cases import agree
from tests.model.jobs import WEEK

try:
    from django_pgjobs.operations.bulk import work_on
except ImportError:
    # The search also runs on older releases.
    from django_pgjobs.administration.bulk import work_on

_DONE = {"cancelled", "requested", "redriven", "rescheduled", "moved", "purged"}


def as_keywords(options):
    """Translate the model's options of an action or a filter."""
    return {
        "job" if key == "kind" else key: value * WEEK if key == "delay" else value
        for key, value in options.items()
    }


def is_redrive_advised(job_id):
    """Return whether ``pgjobs_why``, which prints these reasons, says to redrive a job."""
    return any(re.search(rf"pgjobs_redrive {job_id}\b", one) for one in diagnose(job_id).reasons)


def act_through_command(action, matching, options, results):
    flags = [f"--{key}={value}" for key, value in as_keywords(matching).items()]
    # To a redrive, a status alone is not a filter.
    if not matching or (action == "redrive" and len(matching) == 1):
        flags.append("--all")
    if action == "move":
        flags += [f"--to-{key}={value}" for key, value in as_keywords(options).items()]
    elif options.get("delay"):
        flags.append(f"--at={_time(options).isoformat()}")
    promised = re.search(rf"would {action}: (\d+)", _command(action, *flags, "--dry-run"))
    lists = json.loads(_command(action, *flags, "--no-input", "--json"))
    done = sum(len(lists.get(name, ())) for name in _DONE)
    agree(f"the count of pgjobs_{action}", _count_done(results), done)
    agree(f"pgjobs_{action} --dry-run", done, int(promised[1]))


def act_through_bulk_action(action, matching, options, results):
    keywords = {"at": _time(options)} if action == "reschedule" else as_keywords(options)
    wanted = _preview(action, matching, keywords, results)
    action_id = operations.start_bulk_action(action, wanted, **keywords)
    while work_on(action_id):
        pass
    agree(
        f"the count of a bulk {action}",
        _count_done(results),
        BulkAct.objects.get(pk=action_id).done,
    )


def act_through_function(action, matching, options, results):
    wanted = _preview(action, matching, as_keywords(options), results)
    result = getattr(operations, f"{action}_matching")(wanted, **as_keywords(options))
    done = sum(len(getattr(result, name, ())) for name in _DONE)
    agree(f"the count of {action}_matching()", _count_done(results), done)


def _preview(action, matching, keywords, results):
    """Check what the admin's confirmation shows, and return the filter."""
    kind = operations.UnsuccessfulFilter if "status" in matching else operations.UnfinishedFilter
    # An empty filter needs ``all``, which older revisions lack.
    is_all = matching.keys() <= {"status"} and "all" in signature(kind).parameters
    wanted = kind(**as_keywords(matching), **({"all": True} if is_all else {}))
    # Older revisions can't preview a particular action.
    if hasattr(operations.Preview, "affected"):
        preview = operations.preview_bulk_action(wanted, action=action, **keywords)
        expected = len(results), _count_done(results)
        agree(f"the preview of {action}", expected, (preview.count, preview.affected))
    return wanted


def _count_done(results):
    return sum(result in _DONE for result in results)


def _time(options):
    return timezone.now() + options["delay"] * WEEK


def _command(name, *arguments):
    output = StringIO()
    try:
        call_command(f"pgjobs_{name}", *arguments, stdout=output, stderr=StringIO())
    except CommandError:
        # A command fails after its report if it has refused a job, or hasn't found one.
        if not output.getvalue():
            raise
    return output.getvalue()
