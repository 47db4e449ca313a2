"""Live pages in Chromium, with htmx and Turbo, behind nginx with its default settings."""

from __future__ import annotations

import socket
import subprocess
import tarfile
from contextlib import ExitStack

import pytest
from playwright.sync_api import expect

from django_pgjobs import operations
from django_pgjobs.definitions.privacy.encryption import new_key
from tests.app.jobs import noop
from tests.browser.viewing import LISTEN as LOG_FINISHED
from tests.browser.viewing import finish
from tests.fixtures.browser import TIMEOUT
from tests.fixtures.workers import PATIENCE, wait_until
from tests.programs import require_program
from tools.machine import free_port

from .site import answer

pytestmark = pytest.mark.exhaustive

LIBRARIES = {
    "htmx": ("htmx.org@2.0.8", "htmx.js"),
    "turbo": ("@hotwired/turbo@8.0.20", "turbo.es2017-umd.js"),
}
SERVERS = {
    "uvicorn": "--factory --host 127.0.0.1 --port {} django.core.asgi:get_asgi_application",
    "gunicorn": "--threads 4 --bind 127.0.0.1:{} django.core.wsgi:get_wsgi_application()",
}
NGINX = """
daemon off; master_process off; pid nginx.pid; events {}
http {
    access_log off; client_body_temp_path temp; proxy_temp_path temp;
    fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
    types { text/javascript js; text/css css; }
    server { listen 127.0.0.1:%d; location / { proxy_pass http://127.0.0.1:%d; } }
    server { listen 127.0.0.1:%d; root static; }
}
"""
WATCH = """
window.finished = window.polls = window.refreshes = 0;
new MutationObserver(() => (refreshes += document.querySelectorAll("meta[http-equiv]").length))
    .observe(document, { childList: true, subtree: true });
document.addEventListener("pgjobs:finished", () => finished++);
const count = (url) => (polls += String(url).includes("/jobs/"));
const get = fetch, open = XMLHttpRequest.prototype.open;
window.fetch = (...all) => (count(all[0]), get(...all));
XMLHttpRequest.prototype.open = function (...all) { count(all[1]); open.apply(this, all); };
"""
LISTEN = """(url) => {
    const text = document.body.appendChild(document.createElement("output"));
    const source = new EventSource(url);
    source.onerror = () => (text.dataset.isClosed = source.readyState === source.CLOSED);
    source.onmessage = ({ data }) => {
        const output = JSON.parse(data);
        if (output.is_restart) text.replaceChildren();
        text.append(output.text);
    };
}"""


@pytest.fixture(scope="module")
def libraries(tmp_path_factory):
    npm, folder = require_program("npm"), tmp_path_factory.mktemp("libraries")
    for name, (package, file) in LIBRARIES.items():
        command = [npm, "pack", "--silent", "--prefer-offline", "--ignore-scripts", package]
        packed = subprocess.check_output(command, cwd=folder, text=True).strip()
        with tarfile.open(folder / packed) as archive:
            (folder / f"{name}.js").write_bytes(archive.extractfile(f"package/dist/{file}").read())
    return folder


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture
def deploy(chromium, libraries, processes, tmp_path):
    """Return a function that starts the site on a server, and returns a browser's page."""
    nginx, errors = require_program("nginx", "/usr/sbin/nginx"), []

    def deploy(server):
        ports = front, back, cdn = free_port(), free_port(), free_port()
        (tmp_path / "nginx.conf").write_text(NGINX % ports)
        command = [nginx, "-p", tmp_path, "-c", "nginx.conf", "-e", "stderr"]
        stack.callback(stack.enter_context(subprocess.Popen(command)).kill)
        processes.environment |= {
            "DJANGO_SETTINGS_MODULE": "tests.output.site_settings",
            "SITE_CDN": f"http://127.0.0.1:{cdn}/",
            "SITE_STATIC_ROOT": str(tmp_path / "static"),
            "SITE_LIBRARIES": str(libraries),
            "SITE_KEY": new_key(),
        }
        web = processes.start(*SERVERS[server].format(back).split(), module=server)
        stack.callback(web.wait, PATIENCE)
        stack.callback(web.popen.terminate)
        assert processes.start("collectstatic", "--noinput").wait() == 0
        processes.start("pgjobs_worker", "--process-concurrency", "1")
        wait_until(lambda: all(map(is_listening, ports)), "the servers listen")
        context = stack.enter_context(chromium.new_context(base_url=f"http://127.0.0.1:{front}"))
        context.set_default_timeout(TIMEOUT)
        context.add_init_script(WATCH)
        page = context.new_page()
        page.on("pageerror", errors.append)
        return page

    with ExitStack() as stack:
        yield deploy
    assert errors == []


def play(texts, folder, count=1):
    """Let the job go on only when the browser shows what it has written."""
    for text, signal in (("bad", "fall back"), ("good", "finish")):
        expect(texts).to_have_text([text] * count)
        (folder / signal).touch()
    expect(texts).to_have_text(["good <b>answer"] * count)


def check_no_polls(page):
    before = page.evaluate("polls")
    page.clock.run_for(5000)
    assert page.evaluate("polls") == before


def check_tags(page, count):
    expect(page.locator("pgjobs-output")).to_have_count(count)
    expect(page.locator("html[aria-busy], html[data-turbo-preview]")).to_have_count(0)
    assert page.evaluate("refreshes") == 0


@pytest.mark.parametrize(("library", "server"), [("htmx", "gunicorn"), ("turbo", "uvicorn")])
def test_the_tags_are_live_wherever_a_library_puts_them(deploy, tmp_path, library, server):
    page, job = deploy(server), answer.enqueue(str(tmp_path))
    page.clock.install()

    page.goto(f"/{library}/{job.id}/tags")
    page.click("text=Leave")
    check_tags(page, 0)
    page.go_back()
    check_tags(page, 1)

    page.goto(f"/{library}/{job.id}/empty")
    page.evaluate("window.isSamePage = true")
    for enter, leave in [("Insert", "Remove")] * 2 + [("Visit", "Leave")]:
        with page.expect_request("**/jobs/output/**"), page.expect_request("**/jobs/progress/**"):
            page.click(f"text={enter}")
            check_tags(page, 1)
        page.click(f"text={leave}")
        check_tags(page, 0)
        check_no_polls(page)

    page.click("text=Insert")
    play(page.locator("[data-text]"), tmp_path)
    expect(page.locator("#answer .pgjobs-progress")).to_have_attribute("data-state", "done")
    expect(page.locator("pgjobs-output")).to_have_attribute("data-status", "completed")
    assert page.evaluate("[window.isSamePage, finished]") == [True, 2]
    check_no_polls(page)

    purged = answer.using(delay=3600).enqueue("")
    page.goto(f"/{library}/{purged.id}/tags")
    operations.purge(purged)
    expect(page.locator("[data-pgjobs-url], pgjobs-output[src]")).to_have_count(0)
    check_no_polls(page)


@pytest.mark.exhaustive
@pytest.mark.parametrize("server", SERVERS)
def test_events_arrive_while_the_job_runs_and_across_reconnects(deploy, tmp_path, server):
    page, job = deploy(server), answer.enqueue(str(tmp_path))
    bars = page.context.new_page()
    bars.goto(f"/plain/{job.id}/reloading")
    page.goto(f"/plain/{job.id}/tags")

    for query in ("", "?brief"):
        page.evaluate(LISTEN, f"/stream/{job.id}{query}")

    play(page.locator("output, [data-text]"), tmp_path, count=3)
    expect(page.locator("output[data-is-closed=true]")).to_have_count(2)
    expect(bars.locator("[data-state=done]")).to_have_count(2)


@pytest.mark.urls("tests.output.repeats")
def test_htmx_reloads_a_stale_page_once(visitor, libraries):
    page, url = visitor.open("/host"), f"/status/{noop.enqueue().id}"
    page.add_init_script(LOG_FINISHED)
    stale = page.goto(url).text() + '<script src="/htmx.js"></script>'
    page.route(f"**{url}", lambda route: route.fulfill(body=stale, content_type="text/html"))
    page.route("**/htmx.js", lambda route: route.fulfill(path=libraries / "htmx.js"))
    with page.expect_request(lambda request: "hx-request" in request.headers):
        page.reload()

    assert finish(page, 2) == "GET finished"
