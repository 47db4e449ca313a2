-- list_queues: list the queues that have pending jobs.
--
-- limit  int  at least 1; null for all, since a limit would hide the same queues every time
--
-- Returns `queue_name` of each. A queue in a kept epoch stays listed until its floors are next written,
-- even if its last job has just been claimed.
-- Index   jobs_active_claim
SELECT DISTINCT queue_name
FROM (@pending_queues(%(limit)s::integer)) AS limited
