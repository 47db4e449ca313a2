-- Lookups in the history by id, which plan and lock only the partitions that they need: see docs/internals/history.md.
-- Each call plans a query on jobs_completed_pkey, so pass all ids at once.

-- with_history_locked(ids): an array of ids, unchanged. It appends the rows of the parent table, which has none.
-- Naming that table locks it before the statement takes its snapshot, so no partition is dropped in between.
@ids || ARRAY(SELECT parent_table.id FROM ONLY jobs_completed AS parent_table)

-- finished_jobs(ids): `id`, `tenant_id`, `completed_at`, `status` and `fingerprint` of the finished jobs in an array.
pgjobs_find_finished(@with_history_locked(@ids))

-- finished_rows(ids): their whole rows, which a producer's role may not read.
pgjobs_read_finished(@with_history_locked(@ids))

-- earliest_end(batch): the time before which no member of a row of job_batches has finished, if it `is_chronological`.
-- The margin keeps a small correction of the clock from clearing a batch's is_chronological.
(@batch.created_at - interval '1 hour')

-- members_since(batch_id): the time before which the history has no member of a batch, or null if that is unknown.
(SELECT period.since FROM pgjobs_periods_to_search(ARRAY[@batch_id], 'members') AS period)

-- given_since(): the parameter `since`, where null stands for all time. The planner can prune partitions by it.
coalesce(%(since)s::timestamptz, '-infinity')

-- is_in_lifetimes(time): whether a time is in the period that read_lifetimes returned, or may be later
-- than that statement.
(@time BETWEEN coalesce(%(since)s::timestamptz, '-infinity') AND coalesce(%(until)s::timestamptz, 'infinity') OR @time >= %(recent)s::timestamptz)
