"""The statements of unique keys and debouncing: which jobs and periods a key matches."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from django.db import connection

from django_pgjobs.store import enqueue, schedules
from django_pgjobs.store.job_rows import KeyPolicy
from django_pgjobs.store.keys import replacement, unique_keys
from django_pgjobs.store.operations import redrives
from django_pgjobs.worker.stages.debounce import update_outdated
from tests import factories
from tests.factories import cancelled_job, completed_job, pending_job, running_job
from tests.store import rows
from tests.store.calls import firing
from tests.store.rows import FUTURE, HOUR, OTHER, PAST, blocked_job, ids, new_job, select

pytestmark = pytest.mark.django_db

DEBOUNCED = new_job(key_policy=KeyPolicy(is_until_begun=True))
DEBOUNCE_GATE = enqueue.key_gate(DEBOUNCED)
KEY_GATE = enqueue.key_gate(new_job())
OTHER_KEYS = [{"tenant_id": 7}, {"job_name": "other"}, {"idempotency_key": "other"}]


def debounced_job(place, create=pending_job, gate=DEBOUNCE_GATE, **fields):
    job = create(meta={"key_gate": gate}, payload={"call": place}, **fields)
    rows.add_position(gate, job.id, place)
    return job


def test_a_callers_key_matches_only_in_its_tenant():
    job = running_job(idempotency_key="k")

    assert not unique_keys.match_keys(connection, [new_job(tenant_id=7)], [job.id])
    assert list(unique_keys.match_keys(connection, [new_job()], [job.id]).values()) == [job.id]


def test_a_period_holds_only_the_key_of_its_tenant_and_name():
    rows.add_key(OTHER)
    jobs = [new_job(key_policy=KeyPolicy(period=HOUR), **fields) for fields in [{}, *OTHER_KEYS]]

    holders = unique_keys.take_keys(connection, jobs, released=[])

    assert [holder.job_id for holder in holders] == [OTHER, None, None, None]


def test_only_an_expired_job_loses_its_key():
    live = pending_job(idempotency_key="k", expires_at=FUTURE)
    expired = pending_job(idempotency_key="k", expires_at=PAST, tenant_id=7)

    assert unique_keys.find_expired(connection, [new_job(), new_job(tenant_id=7)]) == [expired.id]
    assert unique_keys.release_keys(connection, [live.id, expired.id]) == [expired.id]


def test_an_expired_job_shares_no_key():
    rows.add_position(KEY_GATE, pending_job(expires_at=PAST).id, 1)

    assert unique_keys.find_sharers(connection, [new_job()]) == {}


def test_a_shared_key_refuses_only_its_own_duplicates():
    rows.add_position(KEY_GATE, pending_job().id, 1)

    assert enqueue.enqueue_job(connection, new_job()) is None
    assert enqueue.enqueue_job(connection, new_job(tenant_id=7))


def test_a_job_that_waits_to_be_cancelled_as_superseded_holds_no_key():
    rows.add_position(KEY_GATE, blocked_job("key superseded").id, 1)

    assert list(unique_keys.find_holders(connection, [new_job()]).values()) == [None]


@pytest.mark.parametrize(
    ("preferred", "newer"),
    [
        ({"idempotency_key": "k"}, {"idempotency_key": "k with parents"}),
        ({"idempotency_key": "k with parents"}, {"meta": {"former_key": "k"}}),
    ],
)
def test_a_key_prefers_a_job_without_parents_and_then_one_that_is_not_superseded(preferred, newer):
    jobs = [running_job(**preferred), running_job(**newer)]
    for place, job in enumerate(jobs, 1):
        rows.add_position(KEY_GATE, job.id, place)

    assert unique_keys.find_by_key(connection, new_job()) == jobs[0].id


def test_a_job_gives_up_only_its_own_share_of_a_key():
    job, other = debounced_job(1), debounced_job(2)
    rows.add_position("group 0/g", job.id, 3)

    unique_keys.give_up_keys(connection, [job.id])

    assert select("place, job_id", "job_places") == [(2, other.id), (3, job.id)]


def test_a_key_is_pruned_once_its_period_is_over_and_its_job_has_started():
    waiting = pending_job()
    rows.add_key(OTHER, idempotency_key="current")
    rows.add_key(waiting.id, idempotency_key="waiting", expires_at=PAST)
    rows.add_key(running_job().id, idempotency_key="started", expires_at=PAST)
    rows.add_outcome(-waiting.id, 1)
    rows.add_outcome(-OTHER, 1)

    unique_keys.prune_keys(connection, limit=10)

    assert select("idempotency_key", "job_keys") == ["current", "waiting"]
    assert select("batch_id", "pgjobs_batch_outcomes") == [-waiting.id]


def test_a_redrive_takes_over_only_the_period_of_its_own_key():
    job = cancelled_job(idempotency_key="k")
    for fields in [{}, *OTHER_KEYS]:
        rows.add_key(OTHER, **fields)

    redrives.redrive_jobs(connection, [job.id])

    assert select("job_id", "job_keys") == [job.id, OTHER, OTHER, OTHER]


def test_only_a_job_that_is_not_superseded_has_next_runs():
    job = running_job(idempotency_key="k")
    superseded = running_job(meta={"former_key": "k"})
    runs = [pending_job(meta={"previous_run": one.id}) for one in (job, superseded)]
    for place, run in enumerate(runs, 1):
        rows.add_position(KEY_GATE, run.id, place)

    assert unique_keys.find_next_runs(connection, [job.id, superseded.id]) == {runs[0].id: job.id}


class TestDebounce:
    def test_a_call_is_not_merged_into_an_expired_job(self):
        debounced_job(1, expires_at=PAST)
        assert unique_keys.lock_debounced(connection, [DEBOUNCED]) == {}

        live = debounced_job(2, expires_at=FUTURE)
        assert list(unique_keys.lock_debounced(connection, [DEBOUNCED]).values()) == [live.id]

    @pytest.mark.parametrize(("create", "calls"), [(completed_job, [2]), (cancelled_job, [])])
    def test_a_job_gets_the_latest_arguments_of_its_key_unless_cancelled(self, create, calls):
        job = debounced_job(1)
        debounced_job(2, create)
        debounced_job(3, gate="debounce 7/other")

        outdated = unique_keys.lock_outdated(connection, [job.id])

        assert [json.loads(one.payload)["call"] for one in outdated] == calls

    def test_the_latest_arguments_come_with_their_version(self):
        job = debounced_job(1)
        debounced_job(2, completed_job, payload_version=3)

        update_outdated(connection, [job.id])

        job.refresh_from_db()
        assert (job.payload, job.payload_version) == ({"call": 2}, 3)

    def test_the_last_job_that_has_started_supersedes_the_others(self):
        first, second = debounced_job(1, running_job), debounced_job(2, running_job)
        debounced_job(3)
        shared = debounced_job(4, running_job, gate=KEY_GATE)

        unique_keys.keep_debounced(connection, [first.id, shared.id])

        assert select("idempotency_key, job_id", "job_keys") == [(DEBOUNCE_GATE, second.id)]

    def test_a_redrive_removes_only_its_own_job_from_the_key(self):
        job, other = debounced_job(1, cancelled_job), debounced_job(2)

        redrives.redrive_jobs(connection, [job.id])

        assert select("job_id", "job_places") == [other.id]


def test_a_finished_job_keeps_its_key_only_if_it_succeeded():
    jobs = [completed_job(), cancelled_job()]

    assert unique_keys.find_successes(connection, ids(jobs), since=PAST) == [jobs[0].id]


def test_the_unique_index_decides_only_for_a_key_that_is_not_shared():
    job = pending_job(idempotency_key="k")
    rows.add_position("key 7/other", OTHER, 1)
    assert ids(enqueue.find_unfinished(connection, [new_job()], unless_gate=KEY_GATE)) == [job.id]

    rows.add_position(KEY_GATE, OTHER, 2)
    assert enqueue.find_unfinished(connection, [new_job()], unless_gate=KEY_GATE) == []


def test_a_job_is_not_superseded_under_another_key():
    job = running_job(idempotency_key="other")
    rows.add_key(OTHER, idempotency_key=KEY_GATE, taken_at=FUTURE)

    assert replacement.find_superseded(connection, [job.id]) == []


def test_a_schedule_takes_a_key_only_from_an_expired_job():
    schedule = factories.CronScheduleFactory()
    expired = pending_job(idempotency_key="a", expires_at=PAST)
    pending_job(idempotency_key="b")
    firings = [firing(schedule, PAST, idempotency_key=key) for key in "ab"]

    assert schedules.find_expired_slots(connection, firings) == [expired.id]


def test_a_merged_call_removes_only_the_positions_of_its_job():
    job, other = debounced_job(1, group_key="g"), debounced_job(2)
    rows.add_position("group 0/g", job.id, 3)
    moved = new_job(key_policy=DEBOUNCED.key_policy, group_key="h")

    unique_keys.lock_debounced(connection, [DEBOUNCED])
    replacement.replace_jobs(connection, {job.id: moved})

    assert select("job_id", "job_places") == [other.id]


@pytest.mark.parametrize(
    ("fields", "state"),
    [
        ({"meta": {"former_key": "k"}}, "expired"),
        ({"status": "blocked", "held_by": "key superseded"}, "expired"),
        ({"started_at": PAST, "expires_at": PAST}, "started"),
    ],
    ids=str,
)
def test_a_superseded_or_started_duplicate_is_not_waiting(fields, state):
    job = pending_job(**fields)
    rows.add_position(KEY_GATE, job.id, 1)

    (found,) = unique_keys.find_duplicates(
        connection, [new_job()], starts_within=HOUR, own_id=None
    )

    assert (found.state, found.holds_key) == (state, False)


def test_a_fresh_claim_is_running_if_it_is_the_caller_or_the_clock_was_set_back():
    own, _ = running_job(idempotency_key="a"), running_job(idempotency_key="b")
    running_job(idempotency_key="c", locked_at=FUTURE)
    jobs = [new_job(idempotency_key=key) for key in "abc"]

    found = unique_keys.find_duplicates(connection, jobs, starts_within=HOUR, own_id=own.id)

    assert {one.position: one.state for one in found} == {1: "running", 2: "claimed", 3: "running"}


@pytest.mark.parametrize("release", [unique_keys.give_up_keys, unique_keys.release_keys])
def test_a_job_that_loses_its_key_notes_it_beside_its_other_meta(release):
    job = pending_job(idempotency_key="k", expires_at=PAST, meta={"tags": ["a"]})

    release(connection, [job.id])

    job.refresh_from_db()
    assert (job.idempotency_key, job.meta) == (None, {"tags": ["a"], "expired_key": "k"})


def test_the_record_of_the_latest_job_is_renewed_for_as_long_as_a_redrive_is_possible(settings):
    settings.PGJOBS = {"HISTORY_RETENTION": timedelta(days=90)}
    job = debounced_job(1, running_job)
    for gate in (KEY_GATE, DEBOUNCE_GATE):
        rows.add_key(OTHER, idempotency_key=gate, expires_at=PAST)

    unique_keys.keep_latest(connection, [new_job()], [job.id])
    unique_keys.keep_debounced(connection, [job.id])

    assert (
        select("job_id, extract(day FROM expires_at - taken_at)", "job_keys") == [(job.id, 92)] * 2
    )


def test_a_history_that_is_kept_forever_can_always_be_redriven(settings):
    settings.PGJOBS = {"HISTORY_RETENTION": None}

    assert unique_keys.redrive_period() > timedelta(days=36_500)


def test_a_replace_exempts_all_the_jobs_that_it_has_changed():
    old, *changed = ids(running_job(meta={"key_gate": KEY_GATE}) for _ in range(4))

    unique_keys.keep_latest(connection, [new_job()], changed[:1], {changed[0]: changed[1:]})

    assert replacement.find_superseded(connection, [old, *changed]) == [old]


def test_a_period_counts_only_for_a_throttled_job_but_an_unfinished_holder_always_does():
    finished, waiting = completed_job().id, pending_job(idempotency_key="other").id
    rows.add_key(finished)
    policy = KeyPolicy(period=HOUR)
    jobs = [
        new_job(),
        *(new_job(key_policy=policy, idempotency_key=key) for key in ("k", "other")),
    ]

    assert unique_keys.find_holders(connection, jobs) == {1: None, 2: finished, 3: waiting}


def test_only_waiting_debounced_jobs_with_other_arguments_are_outdated():
    _, waiting = debounced_job(1, running_job), debounced_job(2)
    rows.add_position(DEBOUNCE_GATE, pending_job(payload={"call": 4}).id, 3)
    latest = debounced_job(4, group_key="g")

    outdated = unique_keys.lock_outdated(connection, [latest.id])

    assert [(one.id, one.group_key) for one in outdated] == [(waiting.id, "g")]


def test_a_finished_debounced_job_is_forgotten_without_the_others():
    waiting, _ = debounced_job(1), debounced_job(2, completed_job)

    assert unique_keys.find_by_key(connection, DEBOUNCED) == waiting.id
    unique_keys.lock_debounced(connection, [DEBOUNCED])
    assert select("job_id", "job_places") == [waiting.id]
