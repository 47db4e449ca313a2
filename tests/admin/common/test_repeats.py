"""Which posts count as repeats. ``test_every_form.py`` repeats each form."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from threading import Event

import pytest
from django.contrib.admin.models import LogEntry
from django.db import connections
from django.db.models import F
from django.db.models.signals import post_save
from django.test import Client

from django_pgjobs.admin.common.nonces import TOKEN_FIELD
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob, CronSchedule
from django_pgjobs.models.internal import FormPost
from tests import factories
from tests.admin.conftest import messages_of, url
from tests.admin.walking import open_form, read_forms
from tests.security.roles import create_role

ENQUEUE = f"{url('activejob', 'enqueue')}?job=tests.noop"


@pytest.fixture
def form(admin_client):
    return open_form(admin_client, ENQUEUE)


@pytest.mark.quick
def test_a_repeat_says_so_and_leads_to_the_same_page(admin_client, form):
    first = form.post(admin_client, **{"arg-number": "4711"})

    second = admin_client.post(form.action, form.values | {"arg-number": "4711"}, follow=True)

    assert ActiveJob.objects.count() == 1
    assert second.redirect_chain == [(first["Location"], 302)]
    assert sum("number=4711" in message for message in messages_of(second)) == 1
    assert "already submitted" in messages_of(second)[-1]
    assert FormPost.objects.values_list("result", "redirect_path").get() == (
        None,
        first["Location"],
    )


def test_a_post_that_the_previous_release_has_answered_is_not_repeated(admin_client, form):
    form.post(admin_client)
    FormPost.objects.update(result=b"masked", redirect_path=None)

    second = admin_client.post(form.action, form.values, follow=True)

    assert ActiveJob.objects.count() == 1
    assert "shows what it did" in messages_of(second)[-1]


def test_no_query_string_is_stored(admin_client):
    factories.CronScheduleFactory(job_name="tests.noop", name="ann")
    forms = read_forms(admin_client.get(url("cronschedule")))
    (button,) = [form for form in forms if form.values.get("action") == ["run_schedules"]]

    response = admin_client.post(f"{url('cronschedule')}?q=ann", button.values)

    assert "q=ann" in response["Location"]
    assert FormPost.objects.get().redirect_path == url("cronschedule")


def test_a_form_that_is_opened_again_acts_again(admin_client, form):
    form.post(admin_client)
    open_form(admin_client, ENQUEUE).post(admin_client)

    assert ActiveJob.objects.count() == 2


def test_other_values_and_other_urls_are_no_repeats(admin_client, form):
    form.post(admin_client)
    form.post(admin_client, **{"arg-number": "2"})
    admin_client.post(form.action.replace("tests.noop", "tests.mail"), form.values)

    assert ActiveJob.objects.count() == 3


def test_another_user_does_not_get_the_result(admin_client, form, viewer):
    form.post(admin_client)

    assert form.post(viewer).status_code == 403
    assert FormPost.objects.count() == 1


def test_a_visitor_who_is_not_logged_in_writes_nothing(form, django_assert_num_queries):
    with django_assert_num_queries(0):
        assert "login" in form.post(Client())["Location"]


def test_a_scripts_post_acts_each_time(admin_client, form):
    del form.values[TOKEN_FIELD]

    form.post(admin_client)
    form.post(admin_client)

    assert ActiveJob.objects.count() == 2


def test_each_button_of_a_list_acts_once(admin_client):
    factories.CronScheduleFactory.create_batch(2, job_name="tests.noop")
    forms = read_forms(admin_client.get(url("cronschedule")))
    buttons = [form for form in forms if form.values.get("action") == ["run_schedules"]]

    for button in buttons * 2:
        button.post(admin_client)

    assert AuditEntry.objects.count() == CronSchedule.objects.count() == 2


def test_an_invalid_form_uses_nothing_up(admin_client, form):
    assert form.post(admin_client, **{"arg-number": "many"}).status_code == 200
    assert not FormPost.objects.exists()


def test_a_post_that_only_gets_a_warning_uses_nothing_up(admin_client):
    job = factories.pending_job()
    form = open_form(admin_client, url("activejob", "act-reschedule", job.pk))
    ActiveJob.objects.all().delete()
    factories.dead_job(id=job.pk)
    form.post(admin_client, at="2099-01-01T03:14")
    CompletedJob.objects.all().delete()
    factories.pending_job(id=job.pk)

    form.post(admin_client, at="2099-01-01T03:14")

    assert ActiveJob.objects.get().scheduled_at.year == 2099


def test_an_action_that_then_fails_is_not_repeated(admin_client, form):
    def fail(**kwargs):
        raise ConnectionError

    post_save.connect(fail, LogEntry)
    try:
        clone = open_form(admin_client, url("activejob", "act-clone", factories.pending_job().pk))
        with pytest.raises(ConnectionError):
            clone.post(admin_client)
    finally:
        post_save.disconnect(fail, LogEntry)

    assert FormPost.objects.get().redirect_path is None


def test_a_form_is_saved_under_the_admins_database_role(admin_client):
    form = open_form(admin_client, url("queueconfig", "change", "email"))
    with connections["default"].cursor() as cursor:
        role = create_role(cursor, "admin")
        cursor.execute(f"GRANT ALL ON auth_user, django_session TO {role}; SET LOCAL ROLE {role}")

    form.post(admin_client, target="1 min")
    form.post(admin_client, target="1 min")

    assert AuditEntry.objects.count() == 1


def test_a_post_deletes_the_records_that_are_a_day_old(admin_client, form):
    for number in ("1", "2", "3"):
        FormPost.objects.update(posted_at=F("posted_at") - timedelta(hours=13))
        form.post(admin_client, **{"arg-number": number})

    assert FormPost.objects.count() == 2


def test_an_overlapping_post_waits_for_the_first_result(tables, admin_client, form):
    is_acting = Event()
    has_looked = Event()

    def hold(**kwargs):
        is_acting.set()
        assert has_looked.wait(60)

    def note_look(execute, sql, *arguments):
        result = execute(sql, *arguments)
        if sql.startswith('SELECT "pgjobs_form_posts"') and is_acting.is_set():
            has_looked.set()
        return result

    def post():
        client = Client()
        client.cookies.update(admin_client.cookies)
        try:
            with connections["default"].execute_wrapper(note_look):
                return form.post(client)["Location"]
        finally:
            connections.close_all()

    post_save.connect(hold, AuditEntry)
    with ThreadPoolExecutor() as pool:
        first = pool.submit(post)
        assert is_acting.wait(60)
        post_save.disconnect(hold, AuditEntry)
        second = pool.submit(post)

    assert first.result() == second.result()
    assert ActiveJob.objects.count() == 1
