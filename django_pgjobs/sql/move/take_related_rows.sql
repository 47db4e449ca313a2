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
WITH places AS (
    DELETE FROM job_places AS gone
    WHERE gone.job_id IN (SELECT unnest(%(ids)s::bigint[]))
    RETURNING to_jsonb(gone)::text
),
keys AS (
    DELETE FROM job_keys AS gone
    WHERE gone.tenant_id = %(tenant_id)s::bigint
        AND gone.job_id IN (SELECT unnest(%(ids)s::bigint[]))
    RETURNING to_jsonb(gone)::text
),
steps AS (
    DELETE FROM pgjobs_steps AS gone
    WHERE gone.job_id IN (SELECT unnest(%(ids)s::bigint[]))
    RETURNING to_jsonb(gone)::text
),
messages AS (
    DELETE FROM pgjobs_messages AS gone
    WHERE gone.job_id IN (SELECT unnest(%(ids)s::bigint[]))
    RETURNING to_jsonb(gone)::text
),
schedules AS (
    DELETE FROM cron_schedules AS gone WHERE gone.id = ANY (%(schedule_ids)s::bigint[]) RETURNING to_jsonb(gone)::text
),
runs AS (
    DELETE FROM cron_runs AS gone WHERE gone.schedule_id = ANY (%(schedule_ids)s::bigint[]) RETURNING to_jsonb(gone)::text
)
SELECT ARRAY(TABLE places) AS places,
    ARRAY(TABLE keys) AS keys,
    ARRAY(TABLE steps) AS steps,
    ARRAY(TABLE messages) AS messages,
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
