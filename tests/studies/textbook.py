"""Batch policies as plain loops on one pool of processors, second by second: the reference for the compiled queue.

A job is a dict with whole numbers for arrival, duration, size and optionally time_limit. ``key(job, now, remaining)`` orders the jobs.
"""

from itertools import count


def ends(jobs, capacity, key, backfill=False, blocking=True, interval=None):
    """The end of each job, if none is suspended."""
    started, now = {}, 0
    while len(started) < len(jobs):
        is_event = any(job["arrival"] == now for job in jobs) or any(at + jobs[each]["duration"] == now for each, at in started.items())
        if now % interval == 0 if interval else is_event:
            while any(jobs[each]["duration"] == 0 for each in _decide(jobs, capacity, key, backfill, blocking, started, now)):
                pass  # a job of no length has ended, which is a new event
        now += 1
    return [started[each] + job["duration"] for each, job in enumerate(jobs)]


def _decide(jobs, capacity, key, backfill, blocking, started, now):
    def length(job):
        return max(job.get("time_limit") or job["duration"], 1e-6)

    def fits(job, start):
        times = [start, *(begin for begin, _, _ in booked if start < begin < start + length(job))]
        return all(job["size"] + sum(size for begin, end, size in booked if begin <= time < end) <= capacity for time in times)

    booked = [(at, at + length(jobs[each]), jobs[each]["size"]) for each, at in started.items() if at + jobs[each]["duration"] > now]
    waiting = [each for each, job in enumerate(jobs) if job["arrival"] <= now and each not in started]
    begun, held = [], 0
    for each in sorted(waiting, key=lambda each: key(jobs[each], now, jobs[each]["duration"])):
        job = jobs[each]
        if fits(job, now):
            started[each] = now
            begun.append(each)
            booked.append((now, now + length(job), job["size"]))
        elif backfill == "conservative" or (backfill and not held):
            start = min(end for _, end, _ in booked if fits(job, end))
            booked.append((start, start + length(job), job["size"]))
            held += 1
        elif blocking and not backfill:
            break
    return begun


def ends_with_suspension(jobs, capacity, key, cost=0, interval=None):
    """The end of each job, and how often it was suspended. Durations are above 0."""
    remaining, running, ended, suspensions = [job["duration"] for job in jobs], set(), {}, [0] * len(jobs)
    for now in count():
        finished = {each for each in running if not remaining[each]}
        ended |= dict.fromkeys(finished, now)
        running -= finished
        if len(ended) == len(jobs):
            return [ended[each] for each in range(len(jobs))], suspensions
        if now % interval == 0 if interval else finished or any(job["arrival"] == now for job in jobs):
            unfinished = [each for each, job in enumerate(jobs) if job["arrival"] <= now and each not in ended]
            before, running, free = running, set(), capacity
            for each in sorted(unfinished, key=lambda each: key(jobs[each], now, remaining[each])):
                if jobs[each]["size"] <= free:
                    free -= jobs[each]["size"]
                    running.add(each)
                elif each in before:
                    remaining[each] += cost
                    suspensions[each] += 1
        for each in running:
            remaining[each] -= 1
    raise AssertionError
