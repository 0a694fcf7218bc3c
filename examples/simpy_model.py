"""Run the jobs of a SimPy model on a simulated cluster. Each user thinks, submits a job, and waits for its end. Needs ``simpy``."""

import math
import random

import simpy

import kubesim

NODES = [{"count": 4, "cpu": 8, "memory": "32Gi"}]
QUEUE = "backfill"


class SimPyCluster:
    """A replay that takes jobs while it runs, on the clock of a SimPy environment."""

    def __init__(self, env, run):
        self.env = env
        self.run = run
        self.ends = {}  # maps the number of each unfinished job to the SimPy event of its end
        self.alarms = set()  # the times at which SimPy will call back

    def submit(self, **columns):
        """Submit a job now, and return an event that SimPy triggers when the job ends."""
        self.catch_up()
        number = self.run.submit(**columns)
        end = self.env.event()
        self.ends[number] = end
        self.catch_up()  # the new job may change the time of the next event
        return end

    def catch_up(self):
        """Advance the replay to SimPy's time, and have SimPy call back at the replay's next event."""
        while ended := self.run.advance(self.env.now):
            for number in ended:
                self.ends.pop(number).succeed(number)
        time = self.run.next_time
        if time < math.inf and time not in self.alarms:
            self.alarms.add(time)
            self.env.process(self.alarm(time))

    def alarm(self, time):
        # SimPy adds the delay to its clock, and the sum may round to just below ``time``. The next alarm must then still move the clock.
        smallest_step = math.ulp(self.env.now)
        yield self.env.timeout(max(time - self.env.now, smallest_step))
        self.alarms.remove(time)
        self.catch_up()


def user(env, cluster, draw, job_count, end_times):
    for _ in range(job_count):
        yield env.timeout(draw.expovariate(1 / 30))
        number = yield cluster.submit(duration=draw.expovariate(1 / 60), cpu=draw.choice([1, 2, 8]))
        end_times[number] = env.now


def main(user_count=20, job_count=100):
    """Return the replay, and the time at which SimPy saw the end of each job."""
    env = simpy.Environment()
    run = kubesim.SteppedReplay([], NODES, decisions=None, queue=QUEUE)
    cluster = SimPyCluster(env, run)
    draw = random.Random(0)
    end_times = {}
    for _ in range(user_count):
        env.process(user(env, cluster, draw, job_count, end_times))
    env.run()
    mean_wait = run.results().metrics["job_wait_mean_seconds"]
    print(f"{len(end_times)} jobs in {env.now / 3600:.1f} hours, with a mean wait of {mean_wait:.1f} s")
    return run, end_times


if __name__ == "__main__":
    main()
