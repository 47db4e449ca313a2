"""The URLs of a site with live pages, and the job that they show."""

from __future__ import annotations

from pathlib import Path
from secrets import token_hex

from django.conf import settings
from django.http import HttpResponse
from django.template import RequestContext, Template
from django.urls import include, path

from django_pgjobs import JobContext, job, views
from tests.fixtures.workers import wait_until

PAGE = """<!doctype html>{% load static %}<html><head><title>Chat</title>
<meta name="csp-nonce" content="{{ csp_nonce }}">
<meta name="turbo-prefetch" content="false">
<meta name="htmx-config" content='{"inlineScriptNonce": "{{ csp_nonce }}"}'>
{% if script %}<script src="{% static script %}" nonce="{{ csp_nonce }}"></script>{% endif %}
</head><body>
<nav hx-boost="true"><a href="tags">Visit</a> <a href="empty">Leave</a></nav>
<main hx-target="#answer" hx-select="#answer > *">
<a href="tags" hx-get="tags" data-turbo-frame="answer">Insert</a>
<a href="empty" hx-get="empty" data-turbo-frame="answer">Remove</a>
<turbo-frame id="answer">{% load pgjobs %}
{% if name == "tags" %}{% job_output job %}{% job_progress job reload=False %}
{% elif name == "reloading" %}{% job_progress job %}{% job_progress job %}
{% else %}<p>Nothing</p>{% endif %}
</turbo-frame></main></body></html>"""


@job(pool="processes")
def answer(context: JobContext, folder: str) -> None:
    context.write("bad")
    wait_until(Path(folder, "fall back").exists, "the first text is shown")
    context.discard_output()
    context.write("good")
    wait_until(Path(folder, "finish").exists, "the fallback is shown")
    context.write(" <b>answer")


def page(request, library, job_id, name):
    nonce, script = token_hex(), None if library == "plain" else f"{library}.js"
    values = {"script": script, "job": job_id, "name": name, "csp_nonce": nonce}
    source = settings.STATIC_URL if library == "plain" else f"'nonce-{nonce}'"
    return HttpResponse(
        Template(PAGE).render(RequestContext(request, values)),
        headers={"Content-Security-Policy": f"script-src {source}; connect-src 'self'"},
    )


def stream(request, job_id):
    return views.output_stream(request, job_id, timeout=0 if "brief" in request.GET else None)


urlpatterns = [
    path("jobs/", include("django_pgjobs.urls")),
    path("stream/<int:job_id>", stream),
    path("<library>/<int:job_id>/<name>", page),
]
