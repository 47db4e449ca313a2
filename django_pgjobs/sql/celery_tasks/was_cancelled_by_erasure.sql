-- was_cancelled_by_erasure: check whether an erasure cancelled a job, whose data may not be erased yet.
--
-- id  bigint
--
-- Returns one boolean.
-- Index   jobs_completed_pkey
SELECT EXISTS (SELECT FROM @finished_rows(ARRAY[%(id)s::bigint]) AS job WHERE @was_cancelled_by_erasure(job))
