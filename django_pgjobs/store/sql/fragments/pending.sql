-- How jobs enter the claim index, and how they are found in it. See docs/internals/vacuum.md for epochs and floors.

-- unblock(): the assignments that make a blocked job pending.
status = 'pending',
epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch),
held_by = NULL

-- start_time(at, delay): when a job is due that was given a time, a delay or neither.
coalesce(@at, statement_timestamp() + @delay, statement_timestamp())

-- is_pending_in(job, epoch, queue, tenant): whether a job is in one tenant's range of the claim index.
@job.epoch = @epoch
AND @job.queue_name = @queue
AND @job.tenant_id = @tenant
AND @job.status = 'pending'

-- any_pending_job(queue, tenant): one row if a tenant has a pending job in a queue, in a live epoch.
(
    SELECT jobs_active.tenant_id
    FROM jobs_active
    WHERE @is_pending_in(jobs_active, ANY (@epochs(jobs_epoch_low, jobs_epoch)), @queue, @tenant)
    LIMIT 1
)

-- first_jobs(from_epoch, before_epoch): the body of a recursive query named `begun`.
-- Loose index scan for the first job of each epoch, queue and tenant. It starts from a dummy row with an empty queue name.
SELECT @from_epoch AS epoch, '' AS queue_name, 0::bigint AS tenant_id, 0::bigint AS claim_order, 0::bigint AS id
UNION ALL
SELECT next.epoch, next.queue_name, next.tenant_id, next.claim_order, next.id
FROM begun
CROSS JOIN LATERAL (
    SELECT job.epoch, job.queue_name, job.tenant_id, job.claim_order, job.id
    FROM jobs_active AS job
    WHERE (job.epoch, job.queue_name, job.tenant_id) > (begun.epoch, begun.queue_name, begun.tenant_id)
        AND job.epoch < @before_epoch
        AND job.status = 'pending'
    ORDER BY job.epoch, job.queue_name, job.tenant_id, job.claim_order, job.id
    LIMIT 1
) AS next

-- claimable_epochs(): each `epoch` that claims read, whether live or kept.
SELECT generate_series(jobs_epoch_low.last_value, jobs_epoch.last_value) AS epoch FROM jobs_epoch_low, jobs_epoch
UNION
SELECT kept_epochs.epoch FROM kept_epochs

-- is_paused(queue): whether a queue is paused.
EXISTS (SELECT FROM queue_config WHERE queue_config.queue_name = @queue AND queue_config.paused)

-- is_job_paused(job): whether no worker may claim a job, because its queue or its tenant is paused.
(
    @job.queue_name = ANY (ARRAY(SELECT queue_config.queue_name FROM queue_config WHERE queue_config.paused))
    OR (SELECT config.max_concurrent_jobs = 0 FROM tenant_config AS config WHERE config.tenant_id = @job.tenant_id) IS TRUE
)

-- claim_clock(time): the body of `clock` for mark_running: `now`, and the same in the `milliseconds` of claim_order.
SELECT now, (extract(epoch FROM now - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint AS milliseconds
FROM (SELECT @time AS now) AS read

-- kept_queues(condition): like live_queues, for a query named `kept`: those with a `floor` that meets a condition.
SELECT 0::bigint AS epoch, '' AS queue_name
UNION ALL
SELECT next.epoch, next.queue_name
FROM kept
CROSS JOIN LATERAL (
    SELECT floor.epoch, floor.queue_name
    FROM claim_floors AS floor
    WHERE floor.generation = (SELECT last_value FROM jobs_floors)
        AND @condition
        AND (floor.epoch, floor.queue_name) > (kept.epoch, kept.queue_name)
    ORDER BY floor.epoch, floor.queue_name
    LIMIT 1
) AS next

-- record_resumed(action, subject): write an audit entry for each row of `due`, whose pause has ended.
INSERT INTO admin_audit_log (actor, act, subject, reason)
SELECT 'maintenance', @action, @subject, 'Its pause has ended.' FROM due

-- tenant_room(tenant): one row with the `room` that a tenant has under its cap; none if it has no cap.
SELECT room_under_cap(tenant_id) AS room FROM tenant_config WHERE tenant_id = @tenant AND max_concurrent_jobs IS NOT NULL
