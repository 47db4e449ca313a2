-- keys/read_outgoing: find the holders of keys that may never do a new enqueue's work, such as jobs being cancelled.
--
-- ids  bigint[]  unfinished jobs
--
-- Returns `id` and `state` of each such job: see store.keys.restarts.HolderState.
-- Index   jobs_active_pkey
SELECT wanted.id,
    job.state
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
CROSS JOIN LATERAL (
    SELECT CASE
        WHEN jobs_active.cancel_requested THEN CASE WHEN @is_superseded(own) THEN 'superseded' ELSE 'stopping' END
        WHEN NOT @is_standing_by(jobs_active) THEN NULL
        WHEN @has_running_predecessor(jobs_active) THEN 'standby'
        WHEN (
            SELECT ended.status = 'completed' FROM @finished_jobs(ARRAY[@predecessor_of(jobs_active)]) AS ended LIMIT 1
        ) THEN 'unneeded'
    END AS state
    FROM jobs_active
    CROSS JOIN LATERAL @readable_key_columns() AS own
    WHERE jobs_active.id = wanted.id
    LIMIT 1
) AS job
WHERE job.state IS NOT NULL


-- keys/yield_key: take a key out of the unique index for a successor, if its holder's cancellation was requested.
--
-- tenant_id        bigint
-- job_name         text
-- idempotency_key  text
--
-- The job shares the key until it ends, so that an enqueue still finds it if the successor is cancelled
-- first. A redrive restores the key.
--
-- Returns nothing.
-- Locks   the job's row, waiting, until commit.
-- Index   jobs_active_idempotency
WITH yielded AS (
    UPDATE jobs_active AS job
    SET idempotency_key = NULL,
        meta = coalesce(job.meta, '{}') || jsonb_build_object('expired_key', job.idempotency_key, 'key_gate', @gate_of_key(job))
    WHERE job.tenant_id = %(tenant_id)s::bigint
        AND job.job_name = %(job_name)s::text
        AND job.idempotency_key = %(idempotency_key)s::text
        AND job.cancel_requested
    RETURNING job.id, job.meta ->> 'key_gate' AS gate
)
INSERT INTO job_places (gate, job_id)
SELECT yielded.gate, yielded.id
FROM yielded


-- keys/begin_periods: give successors that are about to start their unique_for periods, counted from their enqueue.
--
-- ids      bigint[]
-- periods  interval[]  of the same length
--
-- Until the successor starts, the period belongs to its predecessor, which keeps the key if it completes after all.
--
-- Returns nothing.
-- Locks   job_keys rows, in the order of their keys, until commit.
-- Index   jobs_active_pkey, job_keys_pkey
INSERT INTO job_keys AS kept (@key_columns())
SELECT job.tenant_id, job.job_name, job.idempotency_key, job.id, job.created_at, job.created_at + given.period
FROM unnest(%(ids)s::bigint[], %(periods)s::interval[]) AS given (id, period)
CROSS JOIN LATERAL (
    SELECT one.id, one.tenant_id, one.job_name, one.idempotency_key, one.created_at FROM jobs_active AS one WHERE one.id = given.id LIMIT 1
) AS job
WHERE job.idempotency_key IS NOT NULL
ORDER BY @key_lock_order(job)
ON CONFLICT (tenant_id, job_name, idempotency_key) DO UPDATE
SET job_id = excluded.job_id,
    taken_at = excluded.taken_at,
    expires_at = greatest(kept.expires_at, excluded.expires_at)


-- keys/read_work_done: read the results of the completed predecessors of some jobs.
--
-- ids  bigint[]  unfinished jobs; those without such a predecessor are ignored
--
-- A predecessor that has left the history has saved its outcome in the dependency.
--
-- Returns one row per successor; see UnneededSuccessor for the columns.
-- Index   jobs_active_pkey
WITH edges AS MATERIALIZED (
    SELECT edge.job_id, edge.parent_id, edge.status, edge.result
    FROM job_dependencies AS edge
    WHERE edge.job_id = ANY (%(ids)s::bigint[])
        AND edge.parent_id = (SELECT @predecessor_of(job) FROM jobs_active AS job WHERE job.id = edge.job_id)
)
SELECT edges.job_id AS successor_id,
    edges.parent_id AS predecessor_id,
    coalesce(predecessor.result, edges.result)::text AS result,
    (SELECT job.job_name FROM jobs_active AS job WHERE job.id = edges.job_id) AS job_name,
    (SELECT job.payload::text FROM jobs_active AS job WHERE job.id = edges.job_id) AS payload,
    (SELECT job.meta::text FROM jobs_active AS job WHERE job.id = edges.job_id) AS meta
FROM edges
LEFT JOIN @finished_rows(ARRAY(SELECT edges.parent_id FROM edges)) AS predecessor ON predecessor.id = edges.parent_id
WHERE coalesce(predecessor.status, edges.status) = 'completed'


-- keys/complete_successor: record a job as completed without an attempt, because its predecessor has done the work.
--
-- id       bigint  a blocked job, which the caller has locked
-- result   jsonb   the copy of the predecessor's result
-- cleaned  jsonb   the arguments and meta that had secrets, without them; null for none
--
-- Returns nothing useful.
-- Index   jobs_active_pkey
WITH finished AS (
    DELETE FROM jobs_active
    WHERE jobs_active.id = %(id)s::bigint
    RETURNING @completed_columns(jobs_active, %(cleaned)s::jsonb),
        'completed' AS status,
        clock_timestamp() AS finished_at,
        NULL AS error_class,
        NULL AS error_message,
        NULL AS fingerprint,
        %(result)s::jsonb AS result,
        NULL AS log,
        @UNNEEDED_END AS end_reason,
        @predecessor_of(jobs_active) AS cause_id,
        NULL AS cause_gate
)
@move_to_history(finished)
RETURNING @after_end(false)
