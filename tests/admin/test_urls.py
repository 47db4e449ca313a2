"""The ModelAdmins name their URLs without importing the pages, so the two must agree."""

from __future__ import annotations

from django.contrib import admin

from django_pgjobs.admin import views
from django_pgjobs.admin.common.base import LinkedAdmin
from django_pgjobs.admin.jobs.model_admins import ACTION_NAMES


def test_each_action_on_a_job_has_a_url():
    actions = (*views.job_actions.ACTIONS, *views.step_actions.STEP_ACTIONS)

    assert tuple(action.name for action in actions) == ACTION_NAMES


def test_each_confirmation_is_at_the_url_with_its_name():
    names = [
        (name, confirmation.name)
        for page in admin.site._registry.values()
        if isinstance(page, LinkedAdmin)
        for name, find_view in page.pages.items()
        if (confirmation := getattr(find_view(), "__self__", None))
    ]

    assert names
    assert [pair for pair in names if pair[0] != pair[1]] == []
