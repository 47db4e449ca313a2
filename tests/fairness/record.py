"""What a workload's producer and handlers wrote down."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from dataclasses import dataclass
from math import inf

from tests import ledger
from tests.fairness.workload import Job


@dataclass
class Call:
    """One call of a handler. It has several jobs if it runs a chunk."""

    jobs: list[Job]
    start: float
    end: float = inf

    @property
    def job(self):
        return self.jobs[0]


class Record:
    """The calls in the order of their starts, and when each job was enqueued and first started."""

    def __init__(self, workload, folder):
        self.workload = workload
        self.folder = folder
        self.calls = []
        self.enqueued_at = {}
        self.started_at = dict.fromkeys(workload.jobs, inf)
        running = {}
        for line in sorted(ledger.read(folder / ledger.NAME), key=lambda line: line["at"]):
            jobs = [workload.jobs[number] for number in line.get("jobs", ())]
            self.until = line["at"]
            match line["event"]:
                case "enqueued":
                    self.enqueued_at |= dict.fromkeys(jobs, line["at"])
                case "start":
                    running[jobs[0]] = Call(jobs, line["at"])
                    self.calls.append(running[jobs[0]])
                    for job in jobs:
                        self.started_at[job] = min(self.started_at[job], line["at"])
                case "end":
                    running.pop(jobs[0]).end = line["at"]
                case "over":
                    break

    def rules_of(self, job):
        return self.workload.kinds[job.kind].rules

    def position(self, time):
        """Return how many calls had started before a time."""
        return bisect_left(self.calls, time, key=lambda call: call.start)

    def wait_of(self, job):
        """Return how many calls started while a job waited."""
        return self.position(self.started_at[job]) - self.position(self.enqueued_at[job])

    def grouped(self, key):
        """Return the enqueued jobs by the value of a function."""
        groups = defaultdict(list)
        for job in self.enqueued_at:
            groups[key(job)].append(job)
        return groups

    @property
    def steady_calls(self):
        """The calls after the first third, during which the backlog finds its lines."""
        return self.calls[len(self.calls) // 3 : self.workload.starts]

    def shares(self, attribute):
        """Return the part of the steady calls that each value of a job's attribute got."""
        counts = Counter(getattr(call.job, attribute) for call in self.steady_calls)
        return Counter({value: count / counts.total() for value, count in counts.items()})

    def busy_slots(self, where=lambda job: True):
        """Return the mean number of running handlers. Compare it only with a control's."""
        since, until = self.steady_calls[0].start, self.steady_calls[-1].start
        spans = [
            min(call.end, until) - max(call.start, since) for call in self.calls if where(call.job)
        ]
        return sum(span for span in spans if span > 0) / (until - since)
