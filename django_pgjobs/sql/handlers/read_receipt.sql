-- read_receipt: read the success that an attempt of an atomic job has committed.
--
-- job_id  bigint
--
-- Returns a JSON array of its result and its log, or null.
-- Index   job_cursors_pkey
SELECT @receipt(%(job_id)s::bigint)::text
