-- replace_jobs: give jobs that have not started the arguments of new ones with the same keys.
--
-- ids               bigint[]       locked by the caller, each once
-- payloads          jsonb[]        of the same length, as all that follow
-- payload_versions  smallint[]
-- metas             jsonb[]        only `key_order` is used, which describes the payload; null for none
-- scheduled_at      timestamptz[]  null for the delay from now
-- delays            interval[]     null for none
-- expires_at        timestamptz[]  null for expires_in
-- expires_in        interval[]     null for never; counted from the scheduled time
-- group_keys        text[]         null: the job stays where it is
-- postpones         boolean[]      whether the time changes too
-- sets_expiry       boolean[]      whether the expiry does
-- at_most           interval[]     the job starts this long after its enqueue, however often it is postponed;
--                                  null for no bound
-- debounce_gates    text[]         of the key of a debounced job; null for others
--
-- A job with dependencies keeps waiting. New arguments may lead to other gates, so any other blocked job
-- is unblocked and goes through admission again, and a job whose group changes goes to the end of it.
--
-- A debounced job represents the latest change, so it must run after everything committed before that.
-- It loses its positions, and the caller assigns new ones as for a new job.
--
-- Returns `queue_name` of each job if it is pending, and the `gates` at which others may now go ahead.
-- Locks   the job_places rows of jobs that lose their positions, until commit.
-- Index   jobs_active_pkey
WITH given AS MATERIALIZED (
    SELECT wanted.id,
        wanted.payload,
        wanted.payload_version,
        wanted.meta -> 'key_order' AS key_order,
        CASE
            WHEN NOT wanted.postpones THEN job.scheduled_at
            WHEN wanted.at_most IS NULL THEN asked.scheduled_at
            ELSE least(asked.scheduled_at, greatest(job.created_at + wanted.at_most, job.scheduled_at))
        END AS scheduled_at,
        wanted.expires_at,
        wanted.expires_in,
        wanted.postpones,
        wanted.sets_expiry,
        wanted.debounce_gate,
        coalesce(wanted.group_key, job.group_key) AS group_key,
        @group_gate(job.tenant_id, job.group_key) AS old_group,
        @group_gate(job.tenant_id, coalesce(wanted.group_key, job.group_key)) AS new_group,
        job.held_by,
        @is_parent_gate(job.held_by) AS has_parents
    FROM unnest(
        %(ids)s::bigint[],
        %(payloads)s::jsonb[],
        %(payload_versions)s::smallint[],
        %(metas)s::jsonb[],
        %(scheduled_at)s::timestamptz[],
        %(delays)s::interval[],
        %(expires_at)s::timestamptz[],
        %(expires_in)s::interval[],
        %(group_keys)s::text[],
        %(postpones)s::boolean[],
        %(sets_expiry)s::boolean[],
        %(at_most)s::interval[],
        %(debounce_gates)s::text[]
    ) AS wanted (
        id,
        payload,
        payload_version,
        meta,
        scheduled_at,
        delay,
        expires_at,
        expires_in,
        group_key,
        postpones,
        sets_expiry,
        at_most,
        debounce_gate
    )
    CROSS JOIN LATERAL (
        SELECT @start_time(wanted.scheduled_at, wanted.delay) AS scheduled_at
    ) AS asked
    CROSS JOIN LATERAL (
        SELECT jobs_active.tenant_id,
            jobs_active.created_at,
            jobs_active.scheduled_at,
            jobs_active.group_key,
            jobs_active.held_by
        FROM jobs_active
        WHERE jobs_active.id = wanted.id
        LIMIT 1
    ) AS job
),
changed AS (
    UPDATE jobs_active AS job
    SET payload = given.payload,
        payload_version = given.payload_version,
        meta = CASE
            WHEN given.key_order IS NULL THEN nullif(job.meta - 'key_order', '{}')
            ELSE coalesce(job.meta, '{}') || jsonb_build_object('key_order', given.key_order)
        END,
        scheduled_at = given.scheduled_at,
        expires_at = CASE
            WHEN given.sets_expiry THEN coalesce(given.expires_at, given.scheduled_at + given.expires_in)
            ELSE job.expires_at
        END,
        group_key = given.group_key,
        status = CASE
            WHEN given.has_parents THEN job.status
            WHEN given.postpones AND given.scheduled_at > statement_timestamp() THEN 'scheduled'
            WHEN job.status = 'blocked' THEN 'pending'
            ELSE job.status
        END,
        epoch = CASE WHEN job.status = 'blocked' THEN (SELECT jobs_epoch.last_value FROM jobs_epoch) ELSE job.epoch END,
        held_by = CASE WHEN given.has_parents THEN job.held_by END,
        held_cost = NULL
    FROM given
    WHERE @has_id(job, given.id)
    RETURNING job.id,
        job.status,
        job.queue_name
),
-- No index has the job. It is searched for from the end of the line, where a debounced one usually is.
left_places AS (
    DELETE FROM job_places
    USING given
    CROSS JOIN LATERAL unnest(ARRAY[given.old_group, given.debounce_gate]) AS line (gate)
    WHERE (given.debounce_gate IS NOT NULL OR given.old_group <> given.new_group)
        AND job_places.gate = line.gate
        AND job_places.place = (
            SELECT own.place
            FROM job_places AS own
            WHERE own.gate = line.gate
                AND own.job_id = given.id
            ORDER BY own.place DESC
            LIMIT 1
        )
),
-- A postponed job gives up its group's turn, as in reschedule_jobs.
passed_over AS (
    UPDATE job_places
    SET place = -job_places.place
    FROM given
    WHERE given.debounce_gate IS NULL
        AND given.old_group = given.new_group
        AND given.postpones
        AND given.scheduled_at > statement_timestamp()
        AND job_places.gate = given.old_group
        AND job_places.job_id = given.id
        AND job_places.place < 0
),
joined_groups AS (
    INSERT INTO job_places (gate, job_id)
    SELECT given.new_group,
        given.id
    FROM given
    WHERE given.debounce_gate IS NULL
        AND given.new_group IS DISTINCT FROM given.old_group
)
SELECT CASE WHEN changed.status = 'pending' THEN changed.queue_name END AS queue_name,
    array_remove(ARRAY[given.held_by, given.old_group COLLATE "C"], NULL) AS gates
FROM given
JOIN changed ON changed.id = given.id
