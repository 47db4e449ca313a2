-- 0055_plans: the functions that have changed. Written by `make plans`; see tools/plans.py.
--
-- Locks: no table.

CREATE FUNCTION pgjobs_plan_find_maintenance_work_edddc100()
RETURNS TABLE ("service" text, "has_work" boolean, "mark" text)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY WITH pending AS MATERIALIZED (
    SELECT array_agg(queue_name) AS queues FROM (WITH RECURSIVE live AS (SELECT last_value AS epoch, '' AS queue_name
    FROM jobs_epoch_low
    UNION ALL
    SELECT next.epoch, next.queue_name
    FROM live
    CROSS JOIN LATERAL (
        SELECT job.epoch, job.queue_name
        FROM jobs_active AS job
        WHERE (job.epoch, job.queue_name) > (live.epoch, live.queue_name)
            AND job.status = 'pending'
        ORDER BY job.epoch, job.queue_name
        LIMIT 1
    ) AS next), kept AS (SELECT 0::bigint AS epoch, '' AS queue_name
    UNION ALL
    SELECT next.epoch, next.queue_name
    FROM kept
    CROSS JOIN LATERAL (
        SELECT floor.epoch, floor.queue_name
        FROM claim_floors AS floor
        WHERE floor.generation = (SELECT last_value FROM jobs_floors)
            AND true
            AND (floor.epoch, floor.queue_name) > (kept.epoch, kept.queue_name)
        ORDER BY floor.epoch, floor.queue_name
        LIMIT 1
    ) AS next)
    SELECT queue_name FROM (TABLE live UNION ALL TABLE kept) AS found WHERE queue_name <> '' LIMIT NULL) AS listed WHERE NOT EXISTS (SELECT FROM queue_config WHERE queue_config.queue_name = listed.queue_name AND queue_config.paused)
),
facts AS MATERIALIZED (
    SELECT (SELECT last_value FROM jobs_fence) AS claims,
        (SELECT last_value FROM jobs_epoch) AS epoch,
        (SELECT last_value FROM jobs_running_epoch) AS running_epoch,
        EXISTS (SELECT FROM pgjobs_steps WHERE is_watched) AS is_workflow_waiting,
        EXISTS (SELECT FROM queue_config WHERE queue_config.paused_until <= statement_timestamp()) AS is_queue_resuming,
        CASE WHEN current_setting('track_counts')::boolean THEN (
            SELECT sum(pg_stat_get_tuples_inserted(id) + pg_stat_get_tuples_updated(id) + pg_stat_get_tuples_deleted(id))::text
            FROM unnest(ARRAY['jobs_active'::regclass, 'job_batches'::regclass]) AS id
        ) ELSE clock_timestamp()::text END AS writes
)
SELECT work.service, work.has_work IS TRUE AS has_work, work.mark
FROM pending, facts, LATERAL (VALUES
    ('reaper', (SELECT true FROM jobs_active WHERE jobs_active.status = 'running'
        AND jobs_active.epoch >= (SELECT jobs_running_epoch_low.last_value FROM jobs_running_epoch_low)
        AND jobs_active.locked_at IS NOT NULL ORDER BY epoch LIMIT 1), NULL),
    ('pauses', facts.is_queue_resuming
        OR EXISTS (SELECT FROM pgjobs_job_pauses AS pause WHERE pause.paused_until <= statement_timestamp())
        OR EXISTS (SELECT held.gate
        FROM (WITH RECURSIVE lines AS (
            SELECT 'job-pause ' COLLATE "C" AS gate
            UNION ALL
            SELECT next.held_by FROM lines CROSS JOIN LATERAL (SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > lines.gate AND jobs_active.held_by < (rtrim('job-pause ') || '!') ORDER BY jobs_active.held_by LIMIT 1) AS next
        )
        SELECT lines.gate FROM lines WHERE lines.gate <> 'job-pause ') AS held
        WHERE held.gate <> ALL (ARRAY(SELECT 'job-pause ' || pause.job_name FROM pgjobs_job_pauses AS pause))), NULL),
    ('stager', facts.is_queue_resuming
        OR (
            SELECT jobs_active.scheduled_at
            FROM jobs_active
            WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
                AND jobs_active.scheduled_at >= (SELECT timestamptz '1970-01-01 00:00:00+00' + jobs_waiting_floor.last_value * interval '1 microsecond' FROM jobs_waiting_floor)
            ORDER BY jobs_active.scheduled_at
            LIMIT 1
        ) <= statement_timestamp()
        OR EXISTS (SELECT FROM job_workers WHERE job_workers.idle_queues && pending.queues),
        pending.queues::text || (SELECT concat(max(idle_since), sum(cardinality(job_workers.queues))) FROM job_workers)),
    ('resumer', EXISTS (SELECT FROM pgjobs_messages WHERE is_new), NULL),
    ('waits', false, CASE WHEN facts.is_workflow_waiting THEN facts.writes END),
    ('breakers', ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'breaker ' AND jobs_active.held_by < (rtrim('breaker ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) OR EXISTS (
        SELECT FROM breakers
        WHERE breakers.state <> 'closed' OR (SELECT failures FROM (
            SELECT coalesce(sum(outcome_counts.successes), 0)::integer AS successes,
                coalesce(sum(outcome_counts.failures), 0)::integer AS failures
            FROM outcome_counts
            WHERE outcome_counts.subject = 'breaker ' || breakers.name
                AND outcome_counts.counted_at > greatest(breakers.changed_at, CASE breakers.state WHEN 'closed' THEN clock_timestamp() - breakers.period END)
        ) AS counted) > 0
    ), (SELECT string_agg(xmin::text, ' ') FROM breakers WHERE keyed_by IS NULL)),
    ('gate changes', EXISTS (SELECT FROM pgjobs_gate_changes) OR EXISTS (SELECT FROM job_seats WHERE (SELECT jobs_active.fence_token FROM jobs_active WHERE jobs_active.id = job_seats.job_id) IS DISTINCT FROM job_seats.fence_token),
        concat(CASE WHEN facts.is_workflow_waiting OR (SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > '' ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL THEN facts.claims END,
            (SELECT array_agg(limits) FROM limits))),
    ('gates', ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'limit ' AND jobs_active.held_by < (rtrim('limit ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) OR ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'group ' AND jobs_active.held_by < (rtrim('group ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) OR ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'key ' AND jobs_active.held_by < (rtrim('key ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL)
        OR (SELECT min(expires_at) FROM limit_uses) < statement_timestamp(),
        CASE WHEN ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'job ' AND jobs_active.held_by < (rtrim('job ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) OR ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'batch ' AND jobs_active.held_by < (rtrim('batch ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) THEN facts.claims::text || facts.writes END),
    ('scheduler', EXISTS (SELECT FROM cron_schedules WHERE cron_schedules.enabled AND cron_schedules.removed_at IS NULL AND (
        cron_schedules.next_run_at IS NULL
        OR cron_schedules.next_run_at <= statement_timestamp()
        OR (cron_schedules.queued_slot_at IS NOT NULL AND NOT ((SELECT probed.id FROM jobs_active AS probed WHERE probed.id = cron_schedules.last_job_id) IS NOT NULL))
    )), NULL),
    ('children', EXISTS (SELECT FROM job_keys WHERE (job_keys.tenant_id = 0 AND job_keys.job_name = 'pgjobs: sweep' AND job_keys.taken_at <= statement_timestamp())), NULL),
    ('bulk acts', EXISTS (SELECT FROM bulk_acts WHERE ended_at IS NULL), NULL),
    ('quotas', EXISTS (SELECT FROM enqueue_quotas WHERE max_pending_jobs IS NOT NULL)
        OR (SELECT min(counted_at) FROM enqueue_counts) IS NOT NULL, NULL),
    ('backlogs', EXISTS (SELECT FROM enqueue_quotas WHERE max_backlog IS NOT NULL), NULL),
    ('epochs', (SELECT jobs_active.epoch FROM jobs_active WHERE jobs_active.epoch > facts.epoch AND status = 'pending' ORDER BY jobs_active.epoch LIMIT 1) IS NOT NULL
        OR (SELECT jobs_active.epoch FROM jobs_active WHERE jobs_active.epoch > facts.running_epoch AND locked_at IS NOT NULL ORDER BY jobs_active.epoch LIMIT 1) IS NOT NULL,
        concat_ws(' ', CASE WHEN EXISTS (SELECT FROM kept_epochs) THEN facts.claims ELSE facts.claims / 500 END,
            (SELECT timestamptz '1970-01-01 00:00:00+00' + jobs_waiting_floor.last_value * interval '1 microsecond' FROM jobs_waiting_floor), facts.epoch, facts.running_epoch))
) AS work (service, has_work, mark);
END
$$;
