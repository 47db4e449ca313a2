-- close_message: refuse a message from now on, because its wait has timed out. An earlier message wins.
--
-- job_id       bigint
-- fence_token  bigint  of the attempt
-- name         text
--
-- Waits for an open transaction that has sent the message. The update changes nothing, but unlike DO NOTHING it
-- returns a row that was committed meanwhile.
--
-- Returns the `payload`, which is null after a timeout; no row if the lease is lost.
-- Locks   the row of pgjobs_messages, until commit.
-- Index   jobs_active_pkey, pgjobs_messages_pkey
INSERT INTO pgjobs_messages AS message (job_id, tenant_id, sent_at, is_new, name)
SELECT jobs_active.id,
    jobs_active.tenant_id,
    statement_timestamp(),
    false,
    %(name)s::text
FROM jobs_active
WHERE jobs_active.id = %(job_id)s::bigint
    AND jobs_active.fence_token = %(fence_token)s::bigint
ON CONFLICT (job_id, name) DO UPDATE
SET is_new = message.is_new
RETURNING message.payload
