-- find_work_left: check whether any job could run now, before a worker exits because none can.
--
-- queues  text[]  the queues that the worker serves; null for all
--
-- Claiming, staging and unblocking each skip locked rows and use their own snapshot, so all three can find
-- nothing while another process moves a job between states. This uses one snapshot and skips nothing.
-- It reads the whole table.
--
-- Returns one boolean.
SELECT EXISTS (
    SELECT FROM jobs_active AS job
    WHERE job.status NOT IN ('running', 'blocked')
        AND job.scheduled_at <= statement_timestamp()
        AND NOT @has_expired(job, statement_timestamp())
        AND (%(queues)s::text[] IS NULL OR job.queue_name = ANY (%(queues)s::text[]))
        AND job.queue_name NOT IN (SELECT queue_config.queue_name FROM queue_config WHERE queue_config.paused)
        AND job.tenant_id NOT IN (
            SELECT config.tenant_id
            FROM tenant_config AS config
            WHERE config.max_concurrent_jobs <= (
                SELECT count(*) FROM jobs_active AS other WHERE other.tenant_id = config.tenant_id AND other.status = 'running'
            )
        )
        -- Ignore rows outside the range that claims and staging read: only maintenance brings them back.
        AND CASE
            WHEN job.status = 'pending' THEN job.epoch
                BETWEEN (SELECT last_value FROM jobs_epoch_low) AND (SELECT last_value FROM jobs_epoch)
            ELSE extract(epoch FROM job.scheduled_at) * 1000000 >= (SELECT last_value FROM jobs_waiting_floor)
        END
)
-- An open gate counts regardless of its jobs' queue, because unblocking empties it and may enqueue hooks.
OR EXISTS (
    SELECT FROM (
        SELECT job.held_by AS gate,
            max(job.held_cost) AS cost
        FROM jobs_active AS job
        WHERE job.held_by IS NOT NULL
        GROUP BY job.held_by
    ) AS line
    WHERE CASE
        WHEN @is_parent_gate(line.gate) THEN NOT @is_awaited(@parent_of_gate(line.gate))
        WHEN starts_with(line.gate, @GROUP_GATE) THEN line.gate = (
            SELECT (SELECT held_by FROM jobs_active WHERE id = next.job_id)
            FROM pgjobs_next_of_group(line.gate) AS next
        )
        WHEN starts_with(line.gate, @LIMIT_GATE) THEN (
            SELECT least(room.seats, room.uses) >= least(greatest(line.cost, 1), room.most)
            FROM @usable_room(line.gate, statement_timestamp()) AS room
        )
    END
) AS is_left
