-- resume_waiters: resume the jobs that wait for some jobs and batches, if those have finished.
--
-- ids  bigint[]  of the jobs and batches
--
-- Like unblocking, this is a hint: the wait checks again. For the waiters that it leaves, see find_unsettled.
--
-- Returns `queue_name` of up to 500 jobs that are now pending.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   pgjobs_steps_awaited, jobs_active_pkey, jobs_active_batch

-- CASE fixes the evaluation order: most jobs have no waiter, and cost one probe.
WITH ended AS MATERIALIZED (
    SELECT given.id
    FROM unnest(%(ids)s::bigint[]) AS given (id)
    WHERE CASE
        WHEN (SELECT true FROM pgjobs_steps AS step WHERE step.awaited_id = given.id LIMIT 1) THEN @has_finished(given.id)
    END
),
locked AS MATERIALIZED (
    SELECT found.id
    FROM ended
    CROSS JOIN LATERAL (
        @waiters_of(ended.id, FOR NO KEY UPDATE SKIP LOCKED)
        LIMIT 500
    ) AS found
    LIMIT 500
)
@resume(ARRAY(SELECT locked.id FROM locked))
