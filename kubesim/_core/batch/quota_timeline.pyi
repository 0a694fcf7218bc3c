from kubesim._core.batch.quota import Quota

class QuotaTimeline:
    def __init__(self, quota: Quota) -> None: ...
