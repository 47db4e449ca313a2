"""The URLs of pages whose reloads could repeat a job, or never end."""

from __future__ import annotations

import asyncio

from django.http import HttpResponse
from django.template import RequestContext, Template
from django.urls import include, path
from django.views.decorators.cache import cache_page
from django.views.decorators.csrf import csrf_exempt

from django_pgjobs import Batch, enqueue_batch, get_job, get_jobs
from django_pgjobs.parsing import parse_id
from django_pgjobs.testing import run_jobs
from tests.app.jobs import noop
from tests.app.tasks import echo

TAGS = Template("{% load pgjobs %}{% job_progress job %}{% if id %}{% job_output id %}{% endif %}")
ENQUEUES = {
    "handle": noop.enqueue,
    "id": lambda: noop.enqueue().id,
    "duplicate": lambda: noop.using(unique_key="one").enqueue(),
    "batch": lambda: enqueue_batch([noop.prepare()]),
    "finished": lambda: (noop.enqueue().id, run_jobs())[0],
}
IS_UNFINISHED = {
    "job": lambda pk: not get_job(pk).is_finished,
    "jobs": lambda pk: not get_jobs([pk])[int(pk)].is_finished,
    "task": lambda pk: not echo.get_result(pk).is_finished,
    "batch": lambda pk: Batch(pk).progress().unfinished,
}

HOST = """<form method="post"><button>Post</button></form>
<button id="insert">Insert</button><script src="/host.js" data-request="%s"></script>"""

#: Inserts the response to a request, as a library would: on a click, or when the page loads.
SCRIPT = """
async function insert(method, url) {
    const html = await (await fetch(url, { method })).text();
    document.body.append(document.createRange().createContextualFragment(html));
}
document.querySelector("#insert").onclick = () => insert("POST", "/enqueue/id");
const { request } = document.currentScript.dataset;
if (request) insert(...request.split(" "));
"""


def show(request, job):
    values = {"job": job, "id": job if isinstance(job, int) else None}
    return HttpResponse(TAGS.render(RequestContext(request, values)))


@csrf_exempt
def enqueue(request, way):
    return show(request, ENQUEUES[way]())


def finish_after_reading(request, kind, pk):
    """Let the work finish between the view's read and the tag's."""
    heading = "<h1>Please wait</h1>" if IS_UNFINISHED[kind](pk) else "<h1>The result</h1>"
    run_jobs()
    return HttpResponse(
        heading + show(request, Batch(pk) if kind == "batch" else parse_id(pk)).text
    )


def record_visit(request, job):
    noop.enqueue()
    enqueue_batch([noop.prepare()])
    return show(request, job)


def show_both(request, job):
    """Show an older job below a new one, or with ``?above``, above it."""
    new = noop.using(delay="1 hour").enqueue().id
    ids = [job, new] if "above" in request.GET else [new, job]
    return HttpResponse(show(request, job_id).content for job_id in ids)


async def enqueue_in_subtask(request):
    (job,) = await asyncio.gather(noop.using(unique_key="one").aenqueue())
    await job.arefresh()
    return show(request, job)


@csrf_exempt
def host(request):
    if request.method == "POST":
        return HttpResponse(HOST % f"GET /status/{noop.enqueue().id}")
    return HttpResponse(HOST % ("POST /enqueue/id" if "auto" in request.GET else ""))


urlpatterns = [
    path("jobs/", include("django_pgjobs.urls")),
    path("enqueue/<way>", enqueue),
    path("visit/<int:job>", csrf_exempt(record_visit)),
    path("both/<int:job>", show_both),
    path("race/<kind>/<pk>", finish_after_reading),
    path("subtask", enqueue_in_subtask),
    path("status/<int:job>", csrf_exempt(show)),
    path("cached/<int:job>", cache_page(600)(show)),
    path("host", host),
    path("host.js", lambda request: HttpResponse(SCRIPT, content_type="text/javascript")),
]
