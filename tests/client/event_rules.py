"""The reference implementation of the Event correlator."""

from kubesim._core.client.correlator import COMBINED
from kubesim.kernel.time import SECOND, format_time
from kubesim.types import Object

KNOWN_MAX = 4096
SIMILAR_MAX = 10
SIMILAR_INTERVAL_NS = 600 * SECOND
SPAM_BURST = 25
SPAM_REFILL_NS = 300 * SECOND
Key = tuple[str, ...]


class Limits:
    """The bucket of tokens and the similar events of one object and type."""

    __slots__ = ("level_ns", "level_time_ns", "similar")

    def __init__(self, now_ns: int) -> None:
        self.level_ns = SPAM_BURST * SPAM_REFILL_NS  # a token is worth SPAM_REFILL_NS
        self.level_time_ns = now_ns
        self.similar: dict[Key, tuple[dict[str, None], int]] = {}  # (type, reason): messages, time of the last

    def judge(self, key: Key, now_ns: int) -> tuple[bool, bool]:
        """Whether one more event is one of many similar ones, and whether it is one too many.

        Many: the 10th different message within 600 s of the last. Too many: no token is left in the bucket of 25 that gets one every 300 s.
        """
        group, message = key[:2], key[2]
        known = self.similar.get(group)
        messages = {} if known is None or now_ns - known[1] > SIMILAR_INTERVAL_NS else known[0]
        messages[message] = None
        self.similar[group] = (messages, now_ns)
        is_many = len(messages) >= SIMILAR_MAX
        if is_many:
            del messages[next(iter(messages))]
        level_ns = min(SPAM_BURST * SPAM_REFILL_NS, self.level_ns + now_ns - self.level_time_ns)
        is_spam = level_ns < SPAM_REFILL_NS
        self.level_ns = level_ns if is_spam else level_ns - SPAM_REFILL_NS
        self.level_time_ns = now_ns
        return is_many, is_spam


class Reference:
    """A recorder that asks the limits about every event."""

    def __init__(self, link):
        self.link, self.limits, self.equal, self.sent = link, {}, {}, []

    def event(self, thing: Object, type_: str, reason: str, message: str, field_path: str = "") -> None:
        metadata, now_ns = thing["metadata"], self.link.now_ns
        about = metadata.get("uid") or metadata["name"]
        key: Key = (type_, reason, message, field_path)
        is_many, is_spam = self.limits.setdefault((about, type_), Limits(now_ns)).judge(key, now_ns)
        if is_many:
            message, key = COMBINED + message, (type_, reason)
        equal = self.equal.setdefault(about, {})
        count, first, name = equal.get(key) or (0, "", "")
        if not count:
            first, name = format_time(now_ns), f"name-{len(self.sent)}-{now_ns}"
            if len(equal) >= KNOWN_MAX:
                equal.clear()
        equal[key] = (count + 1, first, name)
        if not is_spam:
            self.sent.append((name, message, count + 1, format_time(now_ns)))
