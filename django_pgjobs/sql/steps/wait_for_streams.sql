-- wait_for_streams: wait for the open transactions that have sent a job a later message with one of these names.
--
-- job_id  bigint
-- topics  text[]
--
-- For the first message with a name, see close_message. The caller sets a lock timeout.
--
-- Returns nothing of use.
-- Locks   one advisory lock for each name, until commit: see stream_lock.
SELECT pg_advisory_xact_lock(@stream_lock(%(job_id)s::bigint, given.topic))
FROM unnest(%(topics)s::text[]) AS given (topic)
