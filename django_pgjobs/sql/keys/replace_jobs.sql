-- replace_jobs: give jobs that have not begun the arguments of new ones with the same keys.
--
-- tenant_ids        bigint[]
-- job_names         text[]         of the same length, as all that follow
-- idempotency_keys  text[]         no key of a tenant and name twice
-- payloads          jsonb[]
-- payload_versions  smallint[]
-- scheduled_at      timestamptz[]  null for the delay from now
-- delays            interval[]     null for none
-- expires_at        timestamptz[]  null for expires_in
-- expires_in        interval[]     null for never; counted from the scheduled time
-- group_keys        text[]         null: the job stays where it is
-- postpones         boolean[]      whether the time and the expiry change too
-- at_most           interval[]     so long after its enqueue a job begins, however often it is postponed;
--                                  null for no bound
--
-- Waits for nobody. Who finds no job, or finds its row locked, writes one: a run too many perhaps, and never
-- one too few. Of several who do so at the same time, the one who is alone with the key, until its
-- transaction ends, may have others find its job (keep_keys).
--
-- A job that waits for others to end is left alone: the new one does not. One that is put off loses its turn
-- in its group, as in reschedule_jobs. New arguments may lead to other gates: so a job leaves its line and
-- asks again, and one with another group goes to the end of that.
--
-- Returns for each key `position` (from 1), `is_alone`, and the job that was changed: `job_id`, its
-- `queue_name` if it is pending, and `held_by` (the line that it has left).
-- Locks   jobs_active rows, SKIP LOCKED, the places of those that lose their turn, and advisory locks of the
--         class 1785162612 ('jkey' in ASCII), until commit.
-- Index   job_keys_pkey, jobs_active_idempotency, jobs_active_pkey, job_places_pkey

-- 1,024 buckets, so that no bulk can fill the server's table of locks.
WITH given AS MATERIALIZED (
    SELECT wanted.tenant_id,
        wanted.job_name,
        wanted.idempotency_key,
        wanted.payload,
        wanted.payload_version,
        coalesce(wanted.scheduled_at, statement_timestamp() + wanted.delay, statement_timestamp()) AS scheduled_at,
        wanted.expires_at,
        wanted.expires_in,
        wanted.group_key,
        wanted.postpones,
        wanted.at_most,
        wanted.position,
        pg_try_advisory_xact_lock(
            1785162612,
            hashtext(concat_ws(' ', wanted.tenant_id, wanted.job_name, wanted.idempotency_key)) & 1023
        ) AS is_alone
    FROM unnest(
        %(tenant_ids)s::bigint[],
        %(job_names)s::text[],
        %(idempotency_keys)s::text[],
        %(payloads)s::jsonb[],
        %(payload_versions)s::smallint[],
        %(scheduled_at)s::timestamptz[],
        %(delays)s::interval[],
        %(expires_at)s::timestamptz[],
        %(expires_in)s::interval[],
        %(group_keys)s::text[],
        %(postpones)s::boolean[],
        %(at_most)s::interval[]
    ) WITH ORDINALITY AS wanted (
        tenant_id,
        job_name,
        idempotency_key,
        payload,
        payload_version,
        scheduled_at,
        delay,
        expires_at,
        expires_in,
        group_key,
        postpones,
        at_most,
        position
    )
),
waiting AS MATERIALIZED (
    SELECT given.position,
        job.id,
        given.payload,
        given.payload_version,
        CASE
            WHEN NOT given.postpones THEN job.scheduled_at
            WHEN given.at_most IS NULL THEN given.scheduled_at
            ELSE least(given.scheduled_at, greatest(job.created_at + given.at_most, job.scheduled_at))
        END AS scheduled_at,
        given.expires_at,
        given.expires_in,
        given.postpones,
        coalesce(given.group_key, job.group_key) AS group_key,
        job.group_key AS old_group_key,
        job.held_by
    FROM given
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.created_at,
            jobs_active.scheduled_at,
            jobs_active.group_key,
            jobs_active.held_by
        FROM jobs_active
        WHERE jobs_active.id = ANY (
                ARRAY(
                    SELECT job_keys.job_id
                    FROM job_keys
                    WHERE job_keys.tenant_id = given.tenant_id
                        AND job_keys.job_name = given.job_name
                        AND job_keys.idempotency_key = given.idempotency_key
                    UNION ALL
                    SELECT holder.id
                    FROM jobs_active AS holder
                    WHERE holder.tenant_id = given.tenant_id
                        AND holder.job_name = given.job_name
                        AND holder.idempotency_key = given.idempotency_key
                )
            )
            AND jobs_active.claims = 0
            AND coalesce(jobs_active.expires_at > statement_timestamp(), true)
            AND coalesce(jobs_active.held_by, '') !~ '^(job|batch) '
        LIMIT 1
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
),
changed AS (
    UPDATE jobs_active AS job
    SET payload = waiting.payload,
        payload_version = waiting.payload_version,
        scheduled_at = waiting.scheduled_at,
        expires_at = CASE
            WHEN waiting.postpones THEN coalesce(waiting.expires_at, waiting.scheduled_at + waiting.expires_in)
            ELSE job.expires_at
        END,
        group_key = waiting.group_key,
        status = CASE
            WHEN waiting.postpones AND waiting.scheduled_at > statement_timestamp() THEN 'scheduled'
            WHEN job.status = 'blocked' THEN 'pending'
            ELSE job.status
        END,
        epoch = CASE WHEN job.status = 'blocked' THEN (SELECT jobs_epoch.last_value FROM jobs_epoch) ELSE job.epoch END,
        held_by = NULL,
        held_cost = NULL
    FROM waiting
    WHERE job.id = waiting.id
    RETURNING job.id,
        job.status,
        job.queue_name,
        job.tenant_id,
        job.group_key,
        waiting.old_group_key
),
left_groups AS (
    DELETE FROM job_places
    USING changed
    WHERE changed.group_key <> changed.old_group_key
        AND job_places.gate = 'group ' || changed.tenant_id || '/' || changed.old_group_key
        AND job_places.job_id = changed.id
),
joined_groups AS (
    INSERT INTO job_places (gate, job_id)
    SELECT 'group ' || changed.tenant_id || '/' || changed.group_key,
        changed.id
    FROM changed
    WHERE changed.group_key IS DISTINCT FROM changed.old_group_key
),
passed_over AS (
    UPDATE job_places
    SET place = -job_places.place
    FROM changed
    WHERE changed.status = 'scheduled'
        AND job_places.gate = 'group ' || changed.tenant_id || '/' || changed.group_key
        AND job_places.job_id = changed.id
        AND job_places.place < 0
)
SELECT given.position,
    given.is_alone,
    changed.id AS job_id,
    CASE WHEN changed.status = 'pending' THEN changed.queue_name END AS queue_name,
    waiting.held_by
FROM given
LEFT JOIN waiting ON waiting.position = given.position
LEFT JOIN changed ON changed.id = waiting.id
