-- find_maintenance_work: tell which maintenance services may have work; see maintenance/lookout.py.
--
-- A condition may hold when there is no work, but never the reverse. A service without a row never sleeps.
--
-- Returns `service`, `has_work`, and `mark`: a text that changes when the service should look again.
WITH pending AS MATERIALIZED (
    SELECT array_agg(queue_name) AS queues FROM (@pending_queues(NULL)) AS listed WHERE NOT @is_paused(listed.queue_name)
),
facts AS MATERIALIZED (
    SELECT (SELECT last_value FROM jobs_fence) AS claims,
        (SELECT last_value FROM jobs_epoch) AS epoch,
        (SELECT last_value FROM jobs_running_epoch) AS running_epoch,
        EXISTS (SELECT FROM pgjobs_steps WHERE is_watched) AS is_workflow_waiting,
        EXISTS (SELECT FROM queue_config WHERE @is_over(queue_config)) AS is_queue_resuming,
        -- Statistics show the writes of any program, usually within ten seconds. Without them, assume a write.
        CASE WHEN current_setting('track_counts')::boolean THEN (
            SELECT sum(pg_stat_get_tuples_inserted(id) + pg_stat_get_tuples_updated(id) + pg_stat_get_tuples_deleted(id))::text
            FROM unnest(ARRAY['jobs_active'::regclass, 'job_batches'::regclass]) AS id
        ) ELSE clock_timestamp()::text END AS writes
)
SELECT work.service, work.has_work IS TRUE AS has_work, work.mark
FROM pending, facts, LATERAL (VALUES
    ('reaper', (SELECT true FROM jobs_active WHERE @is_running(jobs_active) ORDER BY epoch LIMIT 1), NULL),
    ('pauses', facts.is_queue_resuming
        OR EXISTS (SELECT FROM pgjobs_job_pauses AS pause WHERE @is_over(pause))
        OR EXISTS (@resumed_gates()), NULL),
    ('stager', facts.is_queue_resuming
        OR @first_due_time() <= statement_timestamp()
        OR EXISTS (SELECT FROM job_workers WHERE job_workers.idle_queues && pending.queues),
        -- A queue that no worker serves is announced again only when the queues or the workers change.
        pending.queues::text || (SELECT concat(max(idle_since), sum(cardinality(job_workers.queues))) FROM job_workers)),
    ('resumer', EXISTS (SELECT FROM pgjobs_messages WHERE is_new), NULL),
    ('waits', false, CASE WHEN facts.is_workflow_waiting THEN facts.writes END),
    ('breakers', @is_any_blocked(@BREAKER_GATE) OR EXISTS (
        SELECT FROM breakers
        WHERE breakers.state <> 'closed' OR (SELECT failures FROM @recent_outcomes(breakers, clock_timestamp()) AS counted) > 0
    ), (SELECT string_agg(xmin::text, ' ') FROM breakers WHERE keyed_by IS NULL)),
    ('gate changes', EXISTS (SELECT FROM pgjobs_gate_changes) OR EXISTS (SELECT FROM job_seats WHERE @is_vacated(job_seats)),
        -- Stay awake between two looks only while jobs run that others may be waiting for.
        concat(CASE WHEN facts.is_workflow_waiting OR @next_value(jobs_active, held_by, '') IS NOT NULL THEN facts.claims END,
            (SELECT array_agg(limits) FROM limits))),
    -- Dependents can wait for weeks, and only a write can end their wait.
    ('gates', @is_any_blocked(@LIMIT_GATE) OR @is_any_blocked(@GROUP_GATE) OR @is_any_blocked(@KEY_GATE)
        OR (SELECT min(expires_at) FROM limit_uses) < statement_timestamp(),
        CASE WHEN @is_any_blocked(@JOB_GATE) OR @is_any_blocked(@BATCH_GATE) THEN facts.claims::text || facts.writes END),
    ('scheduler', EXISTS (SELECT FROM cron_schedules WHERE @is_schedule_due(cron_schedules, statement_timestamp())), NULL),
    ('children', EXISTS (SELECT FROM job_keys WHERE @is_sweep_due(job_keys)), NULL),
    ('bulk acts', EXISTS (SELECT FROM bulk_acts WHERE ended_at IS NULL), NULL),
    -- A restore without the sequences leaves rows in epochs that don't exist yet.
    ('epochs', @next_value_if(jobs_active, epoch, facts.epoch, status = 'pending') IS NOT NULL
        OR @next_value_if(jobs_active, epoch, facts.running_epoch, locked_at IS NOT NULL) IS NOT NULL,
        -- An epoch lasts for thousands of claims, but any claim may be the one that empties a kept epoch.
        concat_ws(' ', CASE WHEN EXISTS (SELECT FROM kept_epochs) THEN facts.claims ELSE facts.claims / 500 END,
            (@waiting_floor()), facts.epoch, facts.running_epoch))
) AS work (service, has_work, mark)
