-- list_failed_parents: find the job that made each parent fail, and so on up the chain.
--
-- ids    bigint[]     jobs and batches, which take their ids from one sequence
-- since  timestamptz  only jobs that finished after this time
-- most   int          maximum number of rows
--
-- Returns one row per parent that has such a job; see FailedParent for the columns.
-- Index   jobs_completed_pkey, in every partition
WITH RECURSIVE chain AS (
    SELECT NULL::bigint AS id, NULL::bigint AS job_id, '' AS job_name, '' AS queue_name, false AS is_dead,
        '' AS fingerprint, asked.id AS parent_id
    FROM unnest(%(ids)s::bigint[]) AS asked (id)
    UNION
    SELECT chain.parent_id, job.id, job.job_name, job.queue_name, job.status = 'dead',
        coalesce(job.fingerprint, ''), @failed_parent(job)
    FROM chain
    CROSS JOIN LATERAL (
        SELECT ended.id, ended.job_name, ended.queue_name, ended.status, @end_columns(ended)
        FROM jobs_completed AS ended
        WHERE ended.completed_at > %(since)s::timestamptz
            AND @has_failed(ended)
            AND ended.id = coalesce((
                SELECT member.id
                FROM jobs_completed AS member
                WHERE member.batch_id = chain.parent_id AND member.completed_at > %(since)s::timestamptz AND @has_failed(member)
                ORDER BY member.id
                LIMIT 1
            ), chain.parent_id)
        LIMIT 1
    ) AS job
)
SELECT chain.id, chain.job_id, chain.job_name, chain.queue_name, chain.is_dead, chain.fingerprint, chain.parent_id
FROM chain
WHERE chain.id IS NOT NULL
LIMIT %(most)s::integer
