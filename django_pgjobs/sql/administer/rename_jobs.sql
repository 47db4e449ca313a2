-- rename_jobs: give waiting jobs another job name, and the arguments and key that go with it.
--
-- ids               bigint[]  jobs that are not running, and whose rows this transaction has locked
-- payloads          jsonb[]   one per id, as in the next two arrays
-- metas             jsonb[]
-- idempotency_keys  text[]
-- job_name          text
-- payload_version   smallint
-- runs_once         boolean   the new job has max_attempts=1, so the next attempt is the last
--
-- Limits, breakers and pauses belong to the old name, so a job that one of them blocks becomes pending.
-- The worker that claims it checks those of the new name.
--
-- Returns nothing.
-- Locks   waits for a transaction that is enqueueing one of the keys: set lock_timeout.
-- Index   jobs_active_pkey
WITH unreserved AS (@delete_for_jobs(pgjobs_reservations, %(ids)s::bigint[]))
UPDATE jobs_active AS job
SET job_name = %(job_name)s::text,
    payload = given.payload,
    payload_version = %(payload_version)s::smallint,
    max_attempts = CASE WHEN %(runs_once)s::boolean THEN least(job.max_attempts, job.attempt + 1) ELSE job.max_attempts END,
    -- Only max_attempts = 1 keeps an interrupted job from starting again, and the worker sets that.
    meta = CASE
        WHEN %(runs_once)s::boolean AND job.attempt > 0 THEN coalesce(given.meta, '{}') || jsonb_build_object('provisional_attempts', true)
        ELSE given.meta
    END - 'prepaid',
    idempotency_key = given.idempotency_key,
    status = CASE WHEN @gate_prefix(job.held_by) IN (@LIMIT_GATE, @BREAKER_GATE, @PAUSE_GATE) THEN 'pending' ELSE job.status END,
    held_by = CASE WHEN @gate_prefix(job.held_by) NOT IN (@LIMIT_GATE, @BREAKER_GATE, @PAUSE_GATE) THEN job.held_by END,
    held_cost = NULL,
    is_probe = false,
    epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch)
FROM unnest(
    %(ids)s::bigint[],
    %(payloads)s::jsonb[],
    %(metas)s::jsonb[],
    %(idempotency_keys)s::text[]
) AS given (id, payload, meta, idempotency_key)
WHERE job.id = given.id
    AND job.id = ANY (%(ids)s::bigint[])
    AND job.locked_at IS NULL
