"""The codes and names of the rules that ``Quorum.check`` verifies on a simulated etcd cluster, and the error that reports a violation.

A code begins with S for Raft's safety, K for keys and values, L for leases, W for watches, or M for a user's model. An error message
shows both the code and the name. docs/reference/rules.md explains each rule.
"""

from kubesim.errors import PicklableError

NAMES = {
    "S1": "commits-agree", "S2": "one-leader-per-term", "S3": "leader-has-its-term", "S4": "log-matching", "S5": "quorum-holds-commits",
    "S6": "up-to-date-is-complete", "S7": "leader-completeness", "S8": "commits-are-durable", "S9": "promises-are-durable",
    "S12": "commit-own-term", "S13": "replication-limits",
    "K1": "linearizable", "K2": "revisions-agree", "K9": "entries-apply-once", "K10": "states-agree", "K11": "reads-show-the-past",
    "K12": "refused-writes-vanish", "L1": "atomic-revocation", "L3": "leases-last-their-ttl",
    "W2": "watch-order", "W5": "watch-progress", "W7": "watch-complete", "W8": "watch-previous-value", "W9": "watch-new-key",
    "W11": "watch-compaction", "W12": "watch-end", "W14": "watch-catches-up", "M1": "fits-the-model",
}  # fmt: skip


class Broken(PicklableError, AssertionError):
    """A guarantee of Raft or etcd does not hold. This is an ``AssertionError``.

    Attributes:
        rule (str): The rule's code, such as ``"K1"`` for linearizability.
        operations (tuple[str, ...]): The clients' operations that contradict each other, if the rule is about those.
    """

    def __init__(self, rule: str, text: str, operations: tuple[str, ...] = ()) -> None:
        super().__init__("\n  ".join([f"{rule}: {text} [{NAMES.get(rule, rule)}]", *operations]))
        self.rule = rule
        self.operations = operations


def require(condition: object, rule: str, text: str) -> None:
    """Raise Broken unless the condition holds."""
    if not condition:
        raise Broken(rule, text)
