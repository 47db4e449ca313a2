-- steps/open_step: record that a step has no outcome, because it is about to run, or was postponed or interrupted.
--
-- job_id         bigint
-- fence_token    bigint   of the attempt; see save_step
-- name           text
-- position       int
-- is_started     boolean  it runs at most once, and its function may have been called
-- is_parallel    boolean
-- saw_cancellation  boolean  it runs at most once, and its function has seen a cancellation
-- is_unstorable  boolean  its function has returned a value that can't be stored; a later try keeps this
-- is_alone       boolean  the statement is a transaction of its own
--
-- Only the outcome of a step that has stopped early is overwritten.
--
-- Unless the step runs at most once, the commit doesn't wait for a flush. The next commit flushes it too.
--
-- Returns `job_id`, or no row if the lease is lost.
-- Locks   the rows of job_cursors and pgjobs_steps, until commit.
-- Index   jobs_active_pkey, job_cursors_pkey, pgjobs_steps_pkey
WITH job AS MATERIALIZED (
    SELECT jobs_active.id,
        jobs_active.tenant_id,
        jobs_active.fence_token,
        jobs_active.generation
    FROM jobs_active
    WHERE jobs_active.id = %(job_id)s::bigint
        AND jobs_active.fence_token = %(fence_token)s::bigint
        AND CASE
            WHEN %(is_started)s::boolean THEN @commits_durably()
            WHEN %(is_alone)s::boolean THEN set_config('synchronous_commit', 'off', true) = 'off'
            ELSE true
        END
),
owned AS (@own_cursor())
INSERT INTO pgjobs_steps AS step (
    job_id, tenant_id, claim, name, kind, position, started_at, started_generation, is_parallel, saw_cancellation, is_unstorable
)
SELECT job.id,
    job.tenant_id,
    0,
    %(name)s::text,
    'step',
    %(position)s::integer,
    statement_timestamp(),
    CASE WHEN %(is_started)s::boolean THEN job.generation END,
    %(is_parallel)s::boolean,
    nullif(%(saw_cancellation)s::boolean, false),
    nullif(%(is_unstorable)s::boolean, false)
FROM job, owned
ON CONFLICT (job_id, name) DO UPDATE
SET claim = excluded.claim,
    finished_at = NULL,
    deadline = NULL,
    result = NULL,
    error = NULL,
    unreached_at = NULL,
    started_generation = excluded.started_generation,
    stopped_early = NULL,
    saw_cancellation = excluded.saw_cancellation,
    is_unstorable = coalesce(excluded.is_unstorable, step.is_unstorable)
WHERE step.result IS NULL OR step.stopped_early
RETURNING step.job_id


-- steps/mark_started: record whether an open step may have had an effect that must not be repeated.
--
-- job_id       bigint
-- fence_token  bigint   of the attempt
-- name         text
-- is_started   boolean
--
-- Returns `job_id`, or no row if the lease is lost.
-- Locks   the row of pgjobs_steps, until commit.
-- Index   jobs_active_pkey, pgjobs_steps_pkey
UPDATE pgjobs_steps AS step
SET started_generation = CASE WHEN %(is_started)s::boolean THEN job.generation END
FROM jobs_active AS job
WHERE (job.id, job.fence_token) = (%(job_id)s::bigint, %(fence_token)s::bigint)
    AND (step.job_id, step.name) = (%(job_id)s::bigint, %(name)s::text)
    AND @commits_durably()
RETURNING step.job_id


-- steps/mark_unreached: record which unfinished steps a handler has returned without reaching, and unmark the others.
--
-- job_id       bigint
-- fence_token  bigint  of the attempt
-- names        text[]
--
-- Returns nothing.
-- Locks   the rows of pgjobs_steps, until commit.
-- Index   jobs_active_pkey, pgjobs_steps_pkey
UPDATE pgjobs_steps AS step
SET unreached_at = CASE WHEN step.name = ANY (%(names)s::text[]) THEN statement_timestamp() END
WHERE step.job_id = %(job_id)s::bigint
    AND (step.name = ANY (%(names)s::text[]) OR step.unreached_at IS NOT NULL)
    AND EXISTS (
        SELECT FROM jobs_active
        WHERE jobs_active.id = %(job_id)s::bigint
            AND jobs_active.fence_token = %(fence_token)s::bigint
    )


-- steps/mark_fatal: record that the recorded failures of some steps have ended an attempt.
--
-- job_id       bigint
-- fence_token  bigint  of the attempt
-- names        text[]
--
-- Returns nothing.
-- Locks   the rows of pgjobs_steps, until commit.
-- Index   jobs_active_pkey, pgjobs_steps_pkey
UPDATE pgjobs_steps AS step
SET fatal_claim = jobs_active.claims
FROM jobs_active
WHERE step.job_id = %(job_id)s::bigint
    AND step.name = ANY (%(names)s::text[])
    AND jobs_active.id = %(job_id)s::bigint
    AND jobs_active.fence_token = %(fence_token)s::bigint


-- steps/mark_replayed: record the base class that a replay raises in place of a step's missing exception class.
--
-- job_id       bigint
-- fence_token  bigint  of the attempt
-- name         text
-- replayed_as  text    null if the class is no longer missing
--
-- Returns nothing.
-- Locks   the row of pgjobs_steps, until commit.
-- Index   jobs_active_pkey, pgjobs_steps_pkey
UPDATE pgjobs_steps AS step
SET replayed_as = %(replayed_as)s::text
FROM jobs_active
WHERE step.job_id = %(job_id)s::bigint
    AND step.name = %(name)s::text
    AND jobs_active.id = %(job_id)s::bigint
    AND jobs_active.fence_token = %(fence_token)s::bigint
