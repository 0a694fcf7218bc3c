"""Draw a user's whole program around a ``ScalarPlugin``, whose methods branch on a node's amounts and on the Pod's requests."""

import math

from kubesim.api.resources import pod_requests
from kubesim.scheduler import UNSCHEDULABLE, Normalization, Rejection, ScalarPlugin, Scope
from tests.property.scores.programs import EFFECTS, STATE, WEIGHTS, Program

AMOUNTS = (
    'node.free("cpu")', 'node.free("cpu")', 'node.allocatable("cpu")', 'node.free("memory")', 'node.allocatable(resource="memory")',
    'node.free("gpu")', 'node.allocatable("nvidia.com/gpu")', 'node.free("pods")', 'node.allocatable("pods")',
    'node.free("ephemeral-storage")', 'node.free("example.com/unknown")', 'requests["cpu"]', 'requests.get("memory", 0)',
    'requests.get("nvidia.com/gpu", 0)', '(node.free("cpu") - requests["cpu"])', '(node.free("cpu") / node.allocatable("cpu"))',
)  # fmt: skip
CONSTANTS = ("0", "1", "2", "-3", "100", "4000", "2**31", "0.0", "0.5", "-0.1", "1e3", "True", "self.factor", "WIDE")
FORMS = (
    *("(A + A)", "(A - A)", "(A * A)", "(A / A)", "(A // A)", "(A % A)", "min(A, A)", "max(A, A)", "(A if C else A)", "int(A)") * 3,
    "(-A)", "abs(A)", "float(A)", "round(A)", "round(A, 1)", "(A ** 2)", "(A ** 0.5)", "(A ** -1)", "(0.5 ** A)", "(C * A)", "(A or A)",
    "max([A, A, A])", "min(each for each in (A, A))", "min(A, A, key=abs)", "sum([A, A])", "sum([A, A, A])", "sorted([A, A])[0]",
    "math.floor(A)", "math.ceil(A)", "math.trunc(A)", "math.sqrt(A)", "math.log(A)", "math.log(A, 2)", "math.exp(-abs(A) / 1e4)",
    "math.hypot(A, A)", "math.atan2(A, A)", "math.copysign(1, A)", "math.pow(A, 2)", "np.minimum(A, A)", "np.clip(A, 0, 50)",
    "np.sqrt(A)", "sum(requests.values())", "len(requests)", "self.half(A)",
)  # fmt: skip
# Each of these must be refused, or else give what a plain call gives.
RARE_FORMS = (
    "len(node.pods)", "len(node.name)", "len(node.labels)", "len(pod['metadata']['name'])", "len(pod['spec']['containers'])",
    "np.exp(A / 1e12)", "(int(A) >> 2)", "divmod(A, 7)[1]", "len(str(A))", "(2 ** (int(A) % 3 - 1))", "math.isnan(A)", "round(A, -2)",
    "(1 if int(A) is ZERO else 2)", "(1 if isinstance(A, int) else 2)", "(1 if isinstance(pod, dict) else 2)", "has_spec(pod)",
    "math.inf", "sys.maxsize", "2**63", "[1, 2, 3][int(A) % 3]", "int(A).bit_length()", "math.fsum([A, A])", "math.prod([A, A])",
)  # fmt: skip
CONDITIONS = ("A < A", "A >= A", "A == A", "A", "not A", "A < A <= A", "A < A or A > A", "A in (0, 1)", "'nvidia.com/gpu' in requests")
REASONS = ("None", "None", "'full'", "'empty'", "self.rejection_", "Rejection(UNSCHEDULABLE, ('full',))", "f'{A} left'")
ENDINGS = ("answer", "abs(answer) % 101", "abs(answer) % 101", "min(abs(answer), 100)", "max(0, min(100, answer))", "answer > 1")
FRAME = """
ZERO, WIDE = 0, np.float64(0.3)
{setups}
def change():
    {change}
def has_spec(pod):
    match pod:
        case {{"spec": _}}:
            return 1
    return 0
class rule(ScalarPlugin):
    name, weight, factor, normalization = "Drawn", 50, 0.25, Normalization.{normalization}
    filter_scope = score_scope = Scope.{scope}
    rejection_ = Rejection(UNSCHEDULABLE, ("busy",))
    def half(self, value):
        return value / 2
    def {method}(self, pod, node):
        requests = pod_requests(pod["spec"])
        answer = {inner}
        if {condition}:
            {effect}
        answer = answer * {weights}
        if {branch}:
            return {early}
        return {late}
"""
NAMES = {each.__name__: each for each in (math, pod_requests, Normalization, Rejection, ScalarPlugin, Scope)}


def draw_number(rng, depth):
    if depth <= 0 or rng.random() < 0.15:
        return rng.choice(AMOUNTS if rng.random() < 0.7 else CONSTANTS)
    return filled(rng, rng.choice(RARE_FORMS if rng.random() < 0.06 else FORMS), depth - 1)


def filled(rng, form, depth):
    """Return a form with a drawn number in place of each A, and a drawn condition in place of each C."""
    text = ""
    for before, letter, after in zip(f" {form}", form, f"{form[1:]} "):
        is_hole = letter in "AC" and not (before.isalpha() or after.isalpha())
        if is_hole and letter == "C":
            text += f"({filled(rng, rng.choice(CONDITIONS), depth - 1)})"
        else:
            text += f"({draw_number(rng, depth)})" if is_hole else letter
    return text


class PluginProgram(Program):
    """The source of a class ``rule``. One of its effects changes a weight between two nodes of one attempt."""

    def __init__(self, rng):
        setups, reads, self.changes = map(list, zip(*rng.sample(list(WEIGHTS.values()), rng.randint(1, 2))))
        condition = "False" if rng.random() < 0.5 else rng.choice(["True", "BIG", "BIG", "BIG", "is_on"])
        if condition == "is_on":
            self.changes.append("globals()['is_on'] = not is_on")
        is_filter = rng.random() < 0.3
        first_reason, second_reason = (filled(rng, rng.choice(REASONS), 0) for _ in range(2))
        source = STATE + FRAME.format(
            setups="\n".join(setups),
            change=self.changes[0],
            normalization=rng.choice(["NONE", "BY_MAX", "REVERSED"]),
            scope=rng.choice(["ROW", "CLUSTER"]),
            method="filter_node" if is_filter else "score_node",
            inner=draw_number(rng, rng.randint(1, 3)),
            condition=condition,
            effect=rng.choice([rng.choice(EFFECTS), rng.choice(EFFECTS), "change()"]),
            weights=" * ".join(reads),
            branch=filled(rng, rng.choice(CONDITIONS), 0),
            early=first_reason if is_filter else rng.choice(["0", "0.0", "100", "True", "requests['cpu'] % 7"]),
            late=f"{second_reason} if answer > {draw_number(rng, 0)} else None" if is_filter else rng.choice(ENDINGS),
        )
        self.source = source.replace("BIG", "(AMOUNT % 700 == 0)").replace("AMOUNT", "node.free('cpu')")

    def run(self):
        return super().run(NAMES | {"UNSCHEDULABLE": UNSCHEDULABLE})
