-- Inserts one job, appends it to its group and wakes workers, with cached plans.
--
-- The server keeps a function's plans for the session, also behind a pooler. The settings last for the call. They keep
-- a plan that was made for an empty table from scanning a full one. store/ddl.py fills in the braces.
CREATE FUNCTION pgjobs_insert_job_{hash}({parameters}, OUT _id bigint, OUT _notified bigint)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    {enqueue/enqueue_job}
    INTO _id, _now;
    IF _id IS NOT NULL AND %(group_key)s::text IS NOT NULL THEN
        {gates/assign_positions ids=ARRAY[_id]};
    END IF;
    IF _id IS NOT NULL AND %(count)s::integer > 0 THEN
        {enqueue/wake_workers}
        INTO _notified;
    END IF;
END
$$;
