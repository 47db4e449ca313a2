"""Mutation testing of the admin's guards in Python: ``make search NAME=mutants``.

Each guard is removed from a copy of the project, and its test must then fail. The guards in SQL
are in ``tests/protocol/mutants.py``.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import pytest

import django_pgjobs

ROOT = Path(__file__).parents[2]

#: Not below ROOT when the tests run against the wheel.
PACKAGE = Path(django_pgjobs.__file__).parent


class Mutant(NamedTuple):
    """A file in which ``guard`` is replaced by ``without``, and the test that must then fail."""

    file: str
    guard: str
    without: str
    killer: str


ARGUMENTS = "operations/access/test_tenant_arguments.py::test_"
BATCHES = "admin/test_cancelled_batches.py::test_"
BULK = "admin/confirmations/test_bulk.py::test_"
BUTTONS = "admin/test_tenant_buttons.py::test_"
DIRECT = "admin/confirmations/test_direct_actions.py::test_"
EDITS = "admin/common/test_edits.py::test_"
HOLDS = "admin/overview/test_holds.py::test_"
LINKS = "admin/test_links.py::test_"
NAMES = "admin/job_names/test_pages.py::test_"
PAUSES = "admin/overview/test_pause_notices.py::test_"
TRENDS = "admin/job_names/test_trends.py::test_"
REPAIRS = "admin/steps/test_repairs.py::test_"
REPEATS = "admin/common/test_repeats.py::test_"
STEPS = "admin/steps/test_timeline.py::test_"
TENANT = "admin/test_tenant_page.py::test_"
TENANT_NAMES = "admin/test_tenant_names.py::test_"
TENANTS = "admin/test_tenants.py::test_"
TOTALS = "admin/overview/test_totals.py::test_"

MUTANTS = {
    "cancelling a batch without the permission to view batches": Mutant(
        "admin/gates/batch_pages.py",
        "if not super().may_view(page, request):",
        "if False:",
        BATCHES + "the_page_needs_each_permission",
    ),
    "the button that cancels a batch, without the permission to view its jobs": Mutant(
        "admin/gates/batch_pages.py",
        "CANCEL.may_view(page, request) and ",
        "",
        BATCHES + "the_button_needs_the_permissions_of_its_page",
    ),
    "the button that cancels a batch, without the permission to cancel": Mutant(
        "admin/gates/batch_pages.py",
        " and CANCEL.is_allowed(request)",
        "",
        BATCHES + "the_button_needs_the_permissions_of_its_page",
    ),
    "a link to a row that the user may not view": Mutant(
        "admin/common/links.py",
        "return not _may_view(site, request, _JOB_MODELS if is_shared else {model})",
        "return False",
        LINKS + "a_link_is_text_unless_the_user_may_view_its_page",
    ),
    "the links of our own views, whose site is unknown": Mutant(
        "admin/common/base.py",
        "guarded.model_admin = self",
        "pass",
        LINKS + "the_same_holds_on_the_pages_that_django_does_not_have",
    ),
    "cancelling a batch whose jobs may be hidden": Mutant(
        "admin/gates/batch_pages.py",
        " and not hides_some_jobs(jobs, request)",
        "",
        BATCHES + "a_user_from_whom_jobs_are_hidden_cannot_cancel_a_batch",
    ),
    "a replay of another tenant's workflow": Mutant(
        "operations/actions/rescheduling.py",
        "ids_in_tenant_scope(actor, job_ids),\n        lambda missing: _replay(",
        "job_ids,\n        lambda missing: _replay(",
        REPAIRS + "a_replay_needs_the_permission_and_the_tenant",
    ),
    "values of steps without the permission to view payloads": Mutant(
        "admin/steps/timeline.py",
        "shows = may_see_payloads(request)",
        "shows = True",
        STEPS + "values_need_the_payload_permission",
    ),
    "links to actions on steps without their permissions": Mutant(
        "admin/steps/timeline.py",
        " or not action.is_allowed(request):",
        ":",
        STEPS + "the_actions_need_their_permissions",
    ),
    "the page that sends a message without its permission": Mutant(
        "admin/steps/actions.py",
        "permission=MESSAGE_JOB,",
        'permission="django_pgjobs.view_activejob",',
        STEPS + "the_actions_need_their_permissions",
    ),
    "the page that redrives from a step without its permission": Mutant(
        "admin/steps/actions.py",
        "permission=REDRIVE_JOB,",
        'permission="django_pgjobs.view_activejob",',
        STEPS + "the_actions_need_their_permissions",
    ),
    "figures of job names that cover other tenants": Mutant(
        "admin/job_names/pages.py",
        "tenant_scope(request.user) is None and not any(",
        "not any(",
        NAMES + "a_limited_user_sees_only_the_figures_of_their_tenants",
    ),
    "figures of job names that cover hidden jobs": Mutant(
        "admin/job_names/pages.py",
        "hides_some_jobs(jobs, request) for",
        "False for",
        NAMES + "jobs_that_the_project_hides_are_not_counted",
    ),
    "figures of job names without the history": Mutant(
        "admin/job_names/pages.py",
        "if history is None\n",
        "if False\n",
        NAMES + "the_figures_need_the_permission_to_view_finished_jobs",
    ),
    "releases that cover other tenants": Mutant(
        "admin/job_names/pages.py",
        "self.sees_all and self.history is not None",
        "self.history is not None",
        TRENDS + "releases_are_hidden_from_users_who_see_only_some_jobs",
    ),
    "releases without the history": Mutant(
        "admin/job_names/pages.py",
        "self.sees_all and self.history is not None",
        "self.sees_all",
        TRENDS + "releases_are_hidden_from_users_who_see_only_some_jobs",
    ),
    "percentiles that cover other tenants": Mutant(
        "admin/job_names/pages.py",
        "read_percentiles(name, history,",
        "read_percentiles(name, CompletedJob.objects.all(),",
        TRENDS + "percentiles_cover_the_visible_completed_jobs",
    ),
    "enqueueing for another tenant": Mutant(
        "operations/actions/enqueueing.py",
        "if not may_access_tenant(actor, tenant):",
        "if False:",
        NAMES + "a_limited_user_enqueues_only_for_their_tenants",
    ),
    "an argument that names another tenant": Mutant(
        "operations/access/tenants.py",
        "tenant == 0 or may_access_tenant(actor, tenant)",
        "True",
        ARGUMENTS + "another_tenant_is_refused",
    ),
    "enqueueing with another permission": Mutant(
        "admin/job_names/actions.py",
        "permission=ENQUEUE_JOB",
        "permission=operations.PAUSE_QUEUE",
        NAMES + "each_action_needs_its_own_permission",
    ),
    "a permit that stays with a paused job": Mutant(
        "worker/stages/limits.py",
        "or job.job_name in definitions]",
        "or job.job_name in definitions if job.id not in claim.refusals]",
        "operations/actions/test_job_pauses.py::test_paused_jobs_pass_on_a_shared_permit",
    ),
    "moving jobs of another tenant": Mutant(
        "operations/actions/moves.py",
        "ids_in_tenant_scope(actor, wanted)",
        "wanted",
        "operations/actions/test_moves.py::test_jobs_of_other_tenants_are_skipped",
    ),
    "moving an encrypted argument into plain text": Mutant(
        "operations/renaming.py",
        "raise _Refused(UNENCRYPTED)",
        "pass",
        "operations/actions/test_moves.py::test_encrypted_arguments_stay_encrypted",
    ),
    "error messages in a search without the permission": Mutant(
        "admin/jobs/search.py",
        'whole if shows_payloads else F("error_class")',
        "whole",
        "admin/jobs/test_search.py::test_text_does_not_reveal_payloads_or_error_messages",
    ),
    "payloads in a search without the permission": Mutant(
        "admin/jobs/filters.py",
        "narrow(jobs, shows_payloads=self.shows_payloads)",
        "narrow(jobs, shows_payloads=True)",
        "admin/jobs/test_search.py::test_text_does_not_reveal_payloads_or_error_messages",
    ),
    "the page of a row without the permission to view it": Mutant(
        "admin/common/base.py",
        ' == "POST" or not self.has_view_permission(request):',
        ' == "POST":',
        "admin/test_row_pages.py::test_a_worker_that_has_left_leads_to_the_list",
    ),
    "the problem count without any permission": Mutant(
        "admin/jobs/model_admins.py",
        "not page.has_module_permission(request)",
        "False",
        "admin/common/test_home_page.py::test_a_user_without_our_permissions_gets_neither_link_nor_count",
    ),
    "totals of finished jobs without the permission to view them": Mutant(
        "admin/overview/activity.py",
        "is_finished and not sees_finished",
        "False",
        TOTALS + "totals_need_the_permission_of_their_list",
    ),
    "a tenant's string key without the permission to view payloads": Mutant(
        "monitoring/tenant_keys.py",
        "(key and shows_payloads)",
        "key",
        "admin/test_tenant_keys.py::test_a_string_key_needs_the_permission_to_view_payloads",
    ),
    "the key of another tenant whose id is in a text": Mutant(
        "admin/common/tenancy.py",
        "tenants &= own",
        "pass",
        "admin/test_tenant_keys.py::test_a_text_reveals_no_key_of_another_tenant",
    ),
    "a row's retry button without the permission to redrive": Mutant(
        "admin/jobs/list_page.py",
        " or not bulk.REDRIVE.is_allowed(request):",
        ":",
        "admin/jobs/test_rows.py::test_the_retry_button_needs_the_permission_to_redrive",
    ),
    "more jobs than were confirmed": Mutant(
        "admin/confirmations/bulk.py",
        " or selection.has_grown(request.POST):",
        ":",
        BULK + "it_asks_again_when_more_jobs_match_than_were_confirmed",
    ),
    "a truncated recount": Mutant(
        "admin/confirmations/bulk.py",
        "in self.upper_bounds.items()",
        "in self.counts.items()",
        BULK + "it_asks_again_when_the_recount_is_truncated",
    ),
    "a shard that was left out": Mutant(
        "admin/confirmations/bulk.py",
        "(allows_more and alias in confirmed)",
        "allows_more",
        "shards/test_operating.py::test_a_shard_missing_from_the_confirmation_is_not_changed",
    ),
    "jobs that arrive after the confirmation": Mutant(
        "admin/confirmations/bulk.py",
        'query.get("until") or local_time().isoformat()',
        'query.get("until", local_time().isoformat())',
        BULK + "an_empty_until_does_not_include_later_jobs",
    ),
    "a blank condition": Mutant(
        "admin/confirmations/bulk_forms.py",
        ", strip=False",
        "",
        BULK + "a_blank_condition_selects_nothing",
    ),
    "ids of a table without the permission to view it": Mutant(
        "admin/confirmations/bulk.py",
        "_restrict(page, request, selection.wanted)",
        "selection.wanted",
        BULK + "an_id_does_not_reach_into_a_table_that_the_user_may_not_see",
    ),
    "a filter that reaches hidden jobs": Mutant(
        "admin/confirmations/bulk.py",
        "if hides_some_jobs(page.get_queryset(request), request):",
        "if False:",
        BULK + "no_action_reaches_jobs_that_the_project_hides",
    ),
    "a confirmation without the permission to view": Mutant(
        "admin/confirmations/base.py",
        "self.may_view(page, request) and ",
        "",
        BULK + "a_bulk_action_needs_its_own_and_the_view_permission",
    ),
    "a confirmation without the action's permission": Mutant(
        "admin/confirmations/base.py",
        " and self.is_allowed(request)",
        "",
        "admin/queues/test_pauses.py::test_pausing_and_resuming_need_the_permission",
    ),
    "a direct action without its permissions": Mutant(
        "admin/confirmations/direct_actions.py",
        "self.has_view_permission(request) and ",
        "",
        DIRECT + "an_action_needs_its_permission_and_that_of_the_list",
    ),
    "a direct action on hidden jobs": Mutant(
        "admin/confirmations/direct_actions.py",
        "self.get_queryset(request)",
        "self.model.objects",
        DIRECT + "jobs_that_the_project_hides_are_not_reached",
    ),
    "a posted filter that reaches hidden jobs": Mutant(
        "admin/confirmations/bulk.py",
        "_restrict(page, request, parse_filter(query, self.filter))",
        "parse_filter(query, self.filter)",
        DIRECT + "jobs_that_the_project_hides_are_not_reached",
    ),
    "a posted filter that ignores the URL": Mutant(
        "admin/confirmations/bulk.py",
        "request.GET[name] != query.get(name)",
        "False",
        DIRECT + "an_ambiguous_filter_cancels_nothing",
    ),
    "a form that reveals other tenants": Mutant(
        "admin/common/base.py",
        "return OwnForm",
        "return form",
        TENANTS + "a_form_does_not_tell_whether_another_tenant_has_settings",
    ),
    "a row of another tenant": Mutant(
        "admin/common/base.py",
        "_require_own(request, obj.tenant_id)",
        "pass",
        TENANTS + "no_row_of_another_tenant_is_saved_whatever_the_form",
    ),
    "cached problems of other tenants": Mutant(
        "admin/overview/page.py",
        "(sorted(tenants), get_language())",
        "get_language()",
        TENANTS + "cached_problems_are_those_of_the_same_tenants_and_language",
    ),
    "pauses without the permission": Mutant(
        "admin/overview/pauses.py",
        'if not has_permission(request.user, "django_pgjobs.view_activejob"):',
        "if False:",
        PAUSES + "a_paused_name_is_shown_until_it_is_resumed",
    ),
    "a pause notice's reason for a user of one tenant": Mutant(
        "admin/overview/pauses.py",
        'reason if sees_all else ""',
        "reason",
        PAUSES + "a_user_of_one_tenant_sees_no_reason",
    ),
    "late jobs of other tenants": Mutant(
        "monitoring/status/health.py",
        "walked=COUNT_AT_MOST, tenants=tenants",
        "walked=COUNT_AT_MOST",
        TENANTS + "the_overview_has_the_late_and_dead_jobs_of_the_own_tenants",
    ),
    "failing jobs of other tenants": Mutant(
        "monitoring/status/health.py",
        "read_failures(connection, now, tenants)",
        "read_failures(connection, now)",
        "admin/test_tenant_outage.py::test_a_limited_user_sees_only_their_own_failing_jobs",
    ),
    "dead jobs of other tenants": Mutant(
        "monitoring/status/health.py",
        "_read_dead_jobs(connection, now, tenants)",
        "_read_dead_jobs(connection, now)",
        TENANTS + "the_overview_has_the_late_and_dead_jobs_of_the_own_tenants",
    ),
    "problems without the permission to view their subject": Mutant(
        "admin/overview/page.py",
        "if not is_visible(problem, request):",
        "if False:",
        TENANTS + "late_jobs_are_a_problem_only_for_who_may_see_jobs",
    ),
    "a tenant's page without the permission": Mutant(
        "admin/tenant_detail.py",
        "page.require_view(request)",
        "pass",
        TENANT + "the_page_and_the_search_need_the_permission_to_view_tenants",
    ),
    "a tenant search without the permission": Mutant(
        "admin/tenant_pages.py",
        "page.require_view(request)",
        "pass",
        TENANT + "the_page_and_the_search_need_the_permission_to_view_tenants",
    ),
    "the page of another tenant": Mutant(
        "admin/tenant_detail.py",
        "not may_access_tenant(request.user, tenant)",
        "False",
        TENANT + "a_limited_user_finds_no_other_tenant",
    ),
    "another tenant found by id": Mutant(
        "admin/tenant_pages.py",
        " and may_access_tenant(request.user, by_id)",
        "",
        TENANT + "a_limited_user_finds_no_other_tenant",
    ),
    "another tenant found by name": Mutant(
        "admin/tenant_pages.py",
        "return set(own)",
        "pass",
        TENANT + "a_limited_user_finds_no_other_tenant",
    ),
    "a tenant's sections without their permissions": Mutant(
        "admin/jobs/tables.py",
        " and page.has_view_permission(request)",
        "",
        TENANT + "each_section_needs_its_permission",
    ),
    "a tenant's limits without the permission": Mutant(
        "admin/tenant_detail.py",
        " if sees_limits else ()",
        "",
        TENANT + "each_section_needs_its_permission",
    ),
    "a tenant's error messages without the permission": Mutant(
        "admin/tenant_detail.py",
        "read_row_details, jobs, shows_payloads=shows",
        "read_row_details, jobs, shows_payloads=True",
        TENANT + "each_section_needs_its_permission",
    ),
    "the schedule of another tenant on a job's page": Mutant(
        "admin/jobs/relatives.py",
        ", tenant_id=job.tenant_id",
        "",
        TENANT + "a_job_links_to_its_schedule",
    ),
    "a link to a schedule's waiting runs without the permission": Mutant(
        "admin/schedules/waiting_runs.py",
        "if may_see_jobs:",
        "if True:",
        "admin/schedules/test_pausing.py::test_the_link_needs_the_permission_to_view_jobs",
    ),
    "the waiting runs of another tenant's schedule": Mutant(
        "admin/schedules/waiting_runs.py",
        ", tenant=schedule.tenant_id",
        "",
        "admin/schedules/test_pausing.py::test_stopping_a_schedule_links_to_its_waiting_runs",
    ),
    "paused queues and job names without the permission": Mutant(
        "admin/overview/holds.py",
        'if has_permission(request.user, "django_pgjobs.view_activejob"):',
        "if True:",
        HOLDS + "each_part_of_a_hold_needs_its_permission",
    ),
    "holds on limits and tenants without the permission": Mutant(
        "admin/overview/holds.py",
        " if _may_view(request, hold)",
        "",
        HOLDS + "each_part_of_a_hold_needs_its_permission",
    ),
    "a hold's reason without the permission to view the audit log": Mutant(
        "admin/overview/holds.py",
        'if not has_permission(request.user, "django_pgjobs.view_auditentry"):',
        "if False:",
        HOLDS + "each_part_of_a_hold_needs_its_permission",
    ),
    "the cap of another tenant": Mutant(
        "admin/tenant_actions.py",
        " or not may_access_tenant(request.user, tenant_id)",
        "",
        HOLDS + "a_user_of_one_tenant_can_change_only_its_cap",
    ),
    "a first cap without the permission to add it": Mutant(
        "admin/tenant_actions.py",
        "has_permission(request.user, ADD_TENANT) and page.has_add_permission(request)",
        "True",
        HOLDS + "a_tenants_first_cap_needs_the_permission_to_add_its_settings",
    ),
    "the page of a cap without its permission": Mutant(
        "admin/tenant_actions.py",
        "permission=CHANGE_TENANT",
        'permission="django_pgjobs.view_tenantconfig"',
        HOLDS + "a_tenants_first_cap_needs_the_permission_to_change_settings_too",
    ),
    "the cap of a tenant that is being moved": Mutant(
        "operations/actions/tenant_caps.py",
        "if tenant_id in list_held_tenants(connection):",
        "if False:",
        HOLDS + "the_hold_of_a_move_is_not_the_operators_to_lift",
    ),
    "a remedy's button without its permissions": Mutant(
        "admin/overview/fixes.py",
        "if not all(has_permission(",
        "if not any(has_permission(",
        "admin/overview/test_remedies.py::test_a_button_needs_the_permissions_of_its_page",
    ),
    "the button that deletes dead jobs for every user": Mutant(
        "admin/overview/fixes.py",
        " and has_permission(request.user, PURGE_JOB)",
        "",
        "admin/overview/test_remedies.py::test_deleting_dead_jobs_needs_its_own_permission",
    ),
    "a lock's holder for a user of one tenant": Mutant(
        "monitoring/jobs/lock_waits.py",
        "if is_limited:",
        "if False:",
        "monitoring/status/test_lock_waits.py::test_a_limited_user_sees_no_session",
    ),
    "a pause's details for a user of one tenant": Mutant(
        "monitoring/wait_reasons.py",
        "self.facts(is_limited=is_limited)",
        "self.facts()",
        "monitoring/test_wait_reasons.py"
        "::test_a_user_of_one_tenant_learns_only_how_long_a_pause_has_lasted",
    ),
    "a form that acts twice": Mutant(
        "admin/common/base.py",
        "act_once(self, view)",
        "view",
        REPEATS + "each_button_of_a_list_acts_once",
    ),
    "one user's result for another": Mutant(
        "admin/common/repeats.py",
        "[request.user.pk, ",
        "[",
        REPEATS + "another_user_does_not_get_the_result",
    ),
    "a repeat at another URL": Mutant(
        "admin/common/repeats.py",
        "request.get_full_path(), sorted",
        "sorted",
        REPEATS + "other_values_and_other_urls_are_no_repeats",
    ),
    "a record of a post without a login": Mutant(
        "admin/common/repeats.py",
        " and page.admin_site.has_permission(request)",
        "",
        REPEATS + "a_visitor_who_is_not_logged_in_writes_nothing",
    ),
    "a refusal that uses up a form": Mutant(
        "admin/common/repeats.py",
        " and not only_complains",
        "",
        REPEATS + "a_post_that_only_gets_a_warning_uses_nothing_up",
    ),
    "a repeat of an action that has failed afterward": Mutant(
        "admin/common/repeats.py",
        " or not audit_entries:",
        " or True:",
        REPEATS + "an_action_that_then_fails_is_not_repeated",
    ),
    "a form that undoes a colleague's change": Mutant(
        "admin/common/edits.py",
        "merged[field.html_name] = field.stored_text",
        "pass",
        EDITS + "saving_a_weight_keeps_a_colleagues_cap",
    ),
    "a conflict that is saved": Mutant(
        "admin/common/edits.py",
        "conflicts.append(field)",
        "pass",
        EDITS + "a_conflict_saves_nothing_until_the_form_is_saved_again",
    ),
    "a form without the row's lock": Mutant(
        "admin/common/edits.py",
        ".select_for_update(no_key=True)",
        "",
        EDITS + "a_form_waits_for_a_change_that_is_not_committed_yet",
    ),
    "two forms that create one row": Mutant(
        "admin/common/edits.py",
        "lock_edit(get_connection(), ",
        "str(",
        EDITS + "a_form_waits_for_another_that_creates_the_row",
    ),
    "resuming a pause that the form didn't show": Mutant(
        "admin/gates/limits.py",
        ", *form.changed_by_others",
        "",
        EDITS + "resume_now_keeps_a_pause_that_the_form_did_not_show",
    ),
    "another tenant's name in a model's form": Mutant(
        "admin/common/base.py",
        "among=tenant_scope(request.user)",
        "among=None",
        TENANT_NAMES + "a_form_takes_the_name_of_a_tenant_that_the_user_may_see",
    ),
    "another tenant's name in a confirmation": Mutant(
        "admin/confirmations/base.py",
        "field.among = tenant_scope(request.user)",
        "field.among = None",
        TENANT_NAMES + "a_form_takes_the_name_of_a_tenant_that_the_user_may_see",
    ),
    "resuming a queue by deleting its row": Mutant(
        "admin/queues/model_admin.py",
        " and not (obj and obj.paused)",
        "",
        "admin/queues/test_pauses.py::test_a_queues_row_is_deleted_only_while_it_is_not_paused",
    ),
    "who cancelled a batch, without the permission to view the audit log": Mutant(
        "admin/gates/batch_pages.py",
        ' and has_permission(request.user, "django_pgjobs.view_auditentry")',
        "",
        BATCHES + "who_cancelled_a_batch_and_why_needs_the_audit_log",
    ),
    "a link to a job table's page that the user may not view": Mutant(
        "admin/common/links.py",
        "model in _JOB_MODELS and not is_extra_page",
        "model in _JOB_MODELS",
        LINKS + "a_bulk_retry_is_offered_only_to_viewers_of_finished_jobs",
    ),
    "secrets in the CSV file": Mutant(
        "admin/jobs/export.py",
        "masked = mask_payload(payload, job_name)",
        "masked = payload",
        "admin/jobs/test_export.py::test_arguments_are_masked_as_in_the_list_whatever_their_size",
    ),
    "an action on all jobs that covers only one page": Mutant(
        "admin/jobs/list_page.py",
        "result.next is None and not position",
        "result.next is None",
        "admin/jobs/test_selection.py::test_a_list_of_several_pages_never_acts_on_just_one",
    ),
    "an action on all jobs that reaches another tab": Mutant(
        "admin/jobs/list_page.py",
        ' and ("wait" in by_status or _is_alone_in_status(state, counts))',
        "",
        "admin/steps/test_waiting.py::test_an_action_on_all_jobs_never_reaches_the_other_list",
    ),
    "the clone of another tenant": Mutant(
        "admin/jobs/relatives.py",
        "entries = entries.filter(tenants__within=sorted(tenants))",
        "pass",
        "admin/jobs/test_clones.py::test_a_clone_for_another_tenant_is_not_revealed",
    ),
    "offboarding without its permissions": Mutant(
        "admin/tenant_actions.py",
        "all(has_permission(request.user, name) for name in OFFBOARD_PERMISSIONS)",
        "True",
        BUTTONS + "offboarding_needs_more_than_the_permission_to_change_settings",
    ),
    "erasing a tenant without its permission": Mutant(
        "admin/tenant_actions.py",
        "permission=ERASE_JOB",
        'permission="django_pgjobs.view_tenantconfig"',
        BUTTONS + "offboarding_needs_more_than_the_permission_to_change_settings",
    ),
}


def run_killers(project: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run pytest in the copy. It keeps its own database on the server of this session."""
    url = urlsplit(os.environ["DATABASE_URL"])
    database = f"{url.path}_mutants_{os.environ.get('PYTEST_XDIST_WORKER', 'main')}"
    environment = {
        key: value for key, value in os.environ.items() if not key.startswith("PYTEST_")
    } | {"DATABASE_URL": url._replace(path=database).geturl()}
    command = [sys.executable, "-m", "pytest", "-n0", "--reuse-db", "--tier=all", *arguments]
    return subprocess.run(
        command, cwd=project, env=environment, capture_output=True, text=True, check=False
    )


@pytest.fixture(scope="module")
def project(request, tmp_path_factory):
    """Return a copy of the project, in which the tests of the selected mutants have passed."""
    copy = tmp_path_factory.mktemp("mutants")
    for folder in (PACKAGE, ROOT / "tests", ROOT / "tools", ROOT / "example_project"):
        shutil.copytree(folder, copy / folder.name, ignore=shutil.ignore_patterns("*.pyc"))
    shutil.copy(ROOT / "pyproject.toml", copy)
    selected = [item for item in request.session.items if item.path == request.path]
    killers = {f"tests/{MUTANTS[item.callspec.params['name']].killer}" for item in selected}

    intact = run_killers(copy, "--create-db", *sorted(killers))

    assert intact.returncode == pytest.ExitCode.OK, intact.stdout
    return copy


# The first one also waits for the fixture.
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", MUTANTS)
def test_the_mutant_is_killed(name, project):
    mutant = MUTANTS[name]
    file = project / "django_pgjobs" / mutant.file
    intact = file.read_text()

    file.write_text(intact.replace(mutant.guard, mutant.without))
    try:
        mutated = run_killers(project, "-x", f"tests/{mutant.killer}")
    finally:
        file.write_text(intact)

    assert mutated.returncode == pytest.ExitCode.TESTS_FAILED, mutated.stdout
    assert "\nFAILED " in mutated.stdout, mutated.stdout
