"""Which views the browser tests cover, and what a page does when its job finishes."""

from __future__ import annotations

import os

from django_pgjobs.testing import run_jobs

LISTEN = """addEventListener("pgjobs:finished", ({ target }) => {
    if (target.matches(".pgjobs-progress")) console.log("finished");
})"""

IS_COMPLETE = bool(os.environ.get("PGJOBS_ALL_VIEWS"))


def finish(page, count=1):
    """Run the job, and return what follows: the method of a reload, or "finished"."""
    events = []
    page.on("request", lambda one: one.is_navigation_request() and events.append(one.method))
    page.on("console", lambda message: message.text == "finished" and events.append("finished"))
    run_jobs()
    while len(events) < count:
        # Unlike a locator, this doesn't count as an action of the user.
        page.wait_for_timeout(50)
    return " ".join(events[:count])
