-- save_receipt: record an atomic job's success as its last cursor. Run hold_job first.
--
-- id           bigint
-- fence_token  bigint  of the attempt
-- result       text
-- log          text
--
-- Returns nothing.
-- Locks   the row of job_cursors, until commit.
-- Index   job_cursors_pkey
INSERT INTO job_cursors (job_id, fence_token, cursor)
SELECT %(id)s::bigint,
    %(fence_token)s::bigint,
    jsonb_build_object('$receipt', jsonb_build_array(%(result)s::text, %(log)s::text))
ON CONFLICT (job_id) DO UPDATE
SET fence_token = excluded.fence_token,
    cursor = excluded.cursor
