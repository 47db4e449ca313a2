-- put_belongings: write what take_belongings has taken from another shard. What is here already stays.
--
-- places     text[]  rows of job_places
-- keys       text[]  of job_keys
-- schedules  text[]  of cron_schedules
-- runs       text[]  of cron_runs
-- quotas     text[]  of enqueue_quotas
-- configs    text[]  of tenant_config
--
-- Returns nothing.
-- Locks   the tenant's rows of cron_schedules and tenant_config, until commit.
WITH lines AS MATERIALIZED (
    SELECT moved.gate,
        array_agg(moved.job_id ORDER BY moved.place DESC) AS last_first,
        least(1099511627776, (SELECT min(abs(here.place)) FROM job_places AS here WHERE here.gate = moved.gate)) AS front
    FROM unnest(%(places)s::text[]::job_places[]) AS moved
    GROUP BY moved.gate
),
-- Moved jobs are older than those of their group that were enqueued here. They get places below the
-- first of the sequence jobs_place, so also before those of transactions that are still open.
places AS (
    INSERT INTO job_places (gate, place, job_id)
    SELECT lines.gate, lines.front - job.ahead, job.id
    FROM lines
    CROSS JOIN unnest(lines.last_first) WITH ORDINALITY AS job (id, ahead)
),
keys AS (
    INSERT INTO job_keys SELECT (kept).* FROM unnest(%(keys)s::text[]::job_keys[]) AS kept
    ON CONFLICT DO NOTHING
),
-- A deploy may have declared it here already. It stays paused, and fires no slot again.
schedules AS (
    INSERT INTO cron_schedules AS here
    SELECT (kept).* FROM unnest(%(schedules)s::text[]::cron_schedules[]) AS kept
    ON CONFLICT (name, tenant_id) DO UPDATE
    SET enabled = here.enabled AND excluded.enabled,
        last_slot_at = greatest(here.last_slot_at, excluded.last_slot_at),
        last_job_id = coalesce(here.last_job_id, excluded.last_job_id),
        next_run_at = NULL
    RETURNING here.id
),
runs AS (
    INSERT INTO cron_runs SELECT (kept).* FROM unnest(%(runs)s::text[]::cron_runs[]) AS kept
    WHERE kept.schedule_id IN (SELECT schedules.id FROM schedules)
),
quotas AS (
    INSERT INTO enqueue_quotas (tenant_id, queue_name, below_priority, max_enqueue_per_minute, max_pending_jobs)
    SELECT kept.tenant_id, kept.queue_name, kept.below_priority, kept.max_enqueue_per_minute, kept.max_pending_jobs
    FROM unnest(%(quotas)s::text[]::enqueue_quotas[]) AS kept
    WHERE NOT EXISTS (SELECT FROM enqueue_quotas AS here WHERE here.tenant_id = kept.tenant_id)
),
-- The cap takes effect with release_tenant.
inherited AS (
    UPDATE tenant_holds AS hold
    SET had_config = true,
        max_concurrent_jobs = kept.max_concurrent_jobs
    FROM unnest(%(configs)s::text[]::tenant_config[]) AS kept
    WHERE hold.tenant_id = kept.tenant_id
        AND NOT hold.had_config
    RETURNING kept.tenant_id,
        kept.quota_weight,
        kept.priority_boost
)
UPDATE tenant_config
SET quota_weight = inherited.quota_weight,
    priority_boost = inherited.priority_boost
FROM inherited
WHERE tenant_config.tenant_id = inherited.tenant_id
