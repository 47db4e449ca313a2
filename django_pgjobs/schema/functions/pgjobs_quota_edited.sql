-- Trigger: discards the counts of a quota that now applies to other jobs.
CREATE FUNCTION pgjobs_quota_edited() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.pending_jobs := NULL;
    NEW.counted_at := NULL;
    NEW.backlog := NULL;
    NEW.backlog_counted_at := NULL;
    RETURN NEW;
END
$$;
