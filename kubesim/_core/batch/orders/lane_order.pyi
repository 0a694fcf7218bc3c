from kubesim._core.batch.jobs import Jobs
from kubesim._core.batch.orders.job_filter import JobFilter
from kubesim._core.batch.orders.order import Order
from kubesim._core.batch.orders.shares import FairShares

class LaneOrder(Order):
    def __init__(self, job_filter: JobFilter, jobs: Jobs, measure: int, shares: FairShares | None) -> None: ...
