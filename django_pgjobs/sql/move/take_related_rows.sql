-- take_related_rows: delete a moving tenant's group positions, keys, steps and schedules, for put_related_rows.
--
-- tenant_id     bigint
-- ids           bigint[]  all of its jobs that are moving
-- schedule_ids  bigint[]
--
-- Runs after take_jobs. The tenant's cap, weight and quotas are only copied, because some jobs may stay.
-- Steps and messages are taken here, because take_jobs may have waited for a transaction that wrote one.
--
-- Returns one row with an array for each table, like take_jobs.
-- Locks   the rows, until commit.
WITH places AS (@take_rows(job_places, gone.job_id IN (SELECT unnest(%(ids)s::bigint[])))),
keys AS (@take_rows(job_keys, gone.tenant_id = %(tenant_id)s::bigint AND gone.job_id IN (SELECT unnest(%(ids)s::bigint[])))),
steps AS (@take_rows(pgjobs_steps, gone.job_id IN (SELECT unnest(%(ids)s::bigint[])))),
messages AS (@take_rows(pgjobs_messages, gone.job_id IN (SELECT unnest(%(ids)s::bigint[])))),
output AS (@take_rows(pgjobs_output, gone.job_id IN (SELECT unnest(%(ids)s::bigint[])))),
schedules AS (@take_rows(cron_schedules, gone.id = ANY (%(schedule_ids)s::bigint[]))),
runs AS (@take_rows(cron_runs, gone.schedule_id = ANY (%(schedule_ids)s::bigint[])))
SELECT ARRAY(TABLE places) AS places,
    ARRAY(TABLE keys) AS keys,
    ARRAY(TABLE steps) AS steps,
    ARRAY(TABLE messages) AS messages,
    ARRAY(TABLE output) AS output,
    ARRAY(TABLE schedules) AS schedules,
    ARRAY(TABLE runs) AS runs,
    ARRAY(
        SELECT to_jsonb(quota)::text FROM enqueue_quotas AS quota WHERE quota.tenant_id = %(tenant_id)s::bigint
    ) AS quotas,
    ARRAY(
        SELECT (to_jsonb(config) || jsonb_build_object('max_concurrent_jobs', hold.max_concurrent_jobs))::text
        FROM tenant_config AS config
        JOIN tenant_holds AS hold ON hold.tenant_id = config.tenant_id
        WHERE config.tenant_id = %(tenant_id)s::bigint
            AND hold.had_config
    ) AS configs
