"""Draw the source of a pure score or rank, with integers, NaN, infinities, masks, changes in place, and branches on the requests."""

import numpy as np

RESOURCES = ("cpu", "cpu", "memory", "memory", "gpu", "pods", "example.com/watts")
USUAL_NUMBERS = ("1", "2", "3", "7", "100", "1000", "-1", "0.5", "0.1", "-2.5", "np.float64(1.5)", "2**30")
ODD_NUMBERS = ("0", "0.0", "-0.0", "np.inf", "-np.inf", "np.nan", "1e300", "1e-300", "2**52", "True")
COMPARISONS = ("<", "<=", ">", ">=", "==", "!=")
FIELDS = ("free", "used", "allocatable")
# In a template, A is an array of floats, I one of integers, M a mask, G a matrix of the GPUs, S a scalar, X is A or S, and N a number.
USUAL = {
    "A": (
        "({A} + {X})", "({X} - {A})", "({A} - {X})", "({A} * {X})", "({A} / {X})", "({X} / {A})", "({A} + {A})", "(-{A})", "abs({A})",
        "np.minimum({A}, {X})", "np.maximum({X}, {A})", "np.where({M}, {A}, {X})", "np.where({M}, {X}, {A})", "({M} * {A})", "({A} // {X})",
        "({A} % {X})", "np.floor({A})", "np.ceil({A})", "np.trunc({A})", "np.round({A})", "{A}.round(2)", "({A} ** 2)", "({A} ** 3)",
        "np.sqrt(abs({A}))", "np.log1p(abs({A}))", "np.tanh({A})", "np.exp(-abs({A}))", "np.clip({A}, {S}, {X})", "({I} / {N})",
        "{I}.astype(float)", "np.interp({A}, [0, 0.3, 1, 4000], [1, 9, 2, 0.1])", "np.select([{M}, {M}], [{A}, {X}], 0.5)",
        "(np.zeros(len(nodes)) + {X})", "np.full_like({A}, {S})", "np.divide({X}, {A}, out=np.zeros(len(nodes)), where={M})",
    ),
    "I": (
        "{A}.astype(int)", "(100 * {A}).astype(int)", "({M} * 3)", "({I} + {I})", "({I} - {M})", "({I} * {I})", "({I} // 7)", "({I} % 5)",
        "(-{I})", "np.where({M}, {I}, 2)", "np.maximum({I}, 0)",
    ),
    "M": ("({A} {op} {X})", "({A} {op} {X})", "({X} {op} {A})", "({I} {op} 3)", "({M} & {M})", "({M} | {B})", "(~{M})", "({M} ^ {M})"),
    "S": ("({S} + {S})", "({S} * {N})", "({S} / {N})", "({S} if {B} else {S})", "max({S}, {S})", "np.log1p(abs({S}))", "(abs({S}) ** 0.3)"),
}  # fmt: skip
ODD = {
    "A": (
        "np.sqrt({A})", "np.log({A})", "np.exp({A})", "({A} ** {X})", "({X} ** {A})", "({A} ** -1)", "({A} ** 0.5)", "np.power({A}, -2)",
        "np.sin({A})", "np.sign({A})", "np.hypot({A}, {X})", "np.arctan2({A}, {X})", "np.nan_to_num({A})", "({X} // {A})", "({A} * {A})",
        "({X} / {I})", "({X} / np.maximum({A}, -{A}))", "np.fmin({A}, {X})", "np.where({A}, {A}, {X})", "np.cbrt({A})", "np.asarray({A})",
    ),
    "I": ("({I} // {I})", "({I} % {I})", "({I} ** 2)", "abs({I})"),
    "M": ("np.isnan({A})", "np.isfinite({A})", "{A}.astype(bool)", "np.logical_and({A}, {M})", "({M} + {M})"),
    "S": ("({S} / {S})", "({S} // {S})", "({S} % {S})", "({S} - {S})", "({B} + {B})", "float({S})"),
}  # fmt: skip
OF_GPUS = ("{G}.sum(axis=1)", "{G}.min(axis=1)", "np.max({G}, 1)", "{G}.mean(axis=-1)", "(1.0 * ({G} >= {S}).sum(axis=1))", "{G}[:, -1]")
MATRICES = (
    "nodes.gpu_free", "(nodes.gpu_free / 7)", "np.where(nodes.gpu_free < {S}, 5000, nodes.gpu_free)",
    "(nodes.used('cpu')[:, None] * nodes.gpu_free)",
)  # fmt: skip
COMPARING = {
    "A": ("(np.arange(len(nodes)) / 2)", "(np.arange(1, len(nodes) + 1) * {A})", "np.full(len(nodes), 1.0 * {S})", "np.array({A})"),
    "S": (
        "{A}.max()", "np.min({A})", "{A}.sum()", "{A}.mean()", "np.std({A})", "{A}.var(axis=0)", "np.ptp({A})", "{I}.sum()", "{M}.mean()",
        "np.count_nonzero({M})", "len(nodes)", "{A}.size", "({S} if {M}.any() else {S})", "({S} if np.all({M}) else {S})", "{I}.max()",
        "({S} if {A}.max() > {S} else {S})", "{A}[{M}].min()", "{I}[{M}].sum()", "np.median({A})", "float({A}.max())",
        "({S} / float({A}.min()))", "float({I}.sum())",
    ),
}  # fmt: skip
OF_OWNERS = ("jobs.owner_allocated({name})", "jobs.owner_usage({name})", "jobs.owner_usage({name}, half_life='20s')")
OF_JOBS = (
    "(now - jobs.arrival)", "jobs.duration", "jobs.estimate", "jobs.remaining", "jobs.elapsed", "jobs.usage({name})", "jobs['weight']",
    "(1.0 * jobs.request({name}))", "(jobs.pods + jobs.index / 2)", "(jobs.running - 0.5)", *OF_OWNERS,
)  # fmt: skip
OF_STATE = (
    "now", "jobs.state.allocatable({name}).sum()", "jobs.state.free({name}).max()", "sum(jobs.state.usage({name}).values())",
    "jobs.state.allocated({name})['1']", "len(jobs.state.usage({name}))",
)  # fmt: skip
STATEMENTS = (
    "scores += {X}", "scores *= {X}", "scores[{M}] = {S}", "mask = {M}\n    scores[mask] -= {A}[mask]", "scores[{M}] = -np.inf",
    "if {B}:\n        scores = {A} - scores", "other = scores\n    other -= {A}", "np.minimum(scores, {X}, out=scores)",
)  # fmt: skip


class Drawing:
    """Fills the templates of one function. ``oddity`` is the share of the choices that may give NaN, or strain the recorder."""

    def __init__(self, rng, reads_gpus, compares):
        self.rng = rng
        self.compares = compares
        self.oddity = rng.choice([0, 0.05, 0.3])
        self.reads_gpus = reads_gpus
        self.depth = 0
        self.depth_max = rng.choice([1, 2, 2, 3])

    def fill(self, template):
        return template.format_map(self)

    def __getitem__(self, kind):
        rng = self.rng
        is_odd = rng.random() < self.oddity
        if kind == "op":
            return rng.choice(COMPARISONS)
        if kind == "N":
            return f"({rng.choice(ODD_NUMBERS if is_odd else USUAL_NUMBERS)})"
        if kind == "X":
            return self[rng.choice("AS")]
        if kind == "B":
            return rng.choice(['(pod.request("cpu") > 1500)', '(pod.request("gpu") == 0)', '(pod.request("memory") < 2**31)'])
        if kind == "G":
            return self.fill(rng.choice(MATRICES))
        if self.depth >= self.depth_max or rng.random() < 0.2:
            return self.leaf(kind)
        self.depth += 1
        is_of_gpus = kind == "A" and self.reads_gpus and rng.random() < 0.3
        is_comparing = self.compares and rng.random() < {"A": 0.1, "S": 0.7}.get(kind, 0)
        text = self.fill(rng.choice(OF_GPUS if is_of_gpus else (COMPARING if is_comparing else ODD if is_odd else USUAL)[kind]))
        self.depth -= 1
        return text

    def leaf(self, kind):
        name = repr(self.rng.choice(RESOURCES))
        if kind == "S":
            return self.rng.choice([f"pod.request({name})", self["N"]])
        left = f"(nodes.free({name}) - pod.request({name}))"
        share = f"({left} / np.maximum(nodes.allocatable({name}), 1))"
        array = self.rng.choice(
            [left, share, share, self.near_miss(name), self.near_miss(name), *(f"nodes.{each}({name})" for each in FIELDS)]
        )
        return {"A": array, "I": f"(100 * {share}).astype(int)", "M": f"({share} < 0.6)"}[kind]

    def near_miss(self, name):
        """The upper bounds have rules for what is left beside the Pod, and for a square. Return a term that is almost one of these."""
        rng = self.rng
        other_name = rng.choice([name, repr(rng.choice(RESOURCES))])
        other = rng.choice([*["pod.request"] * 3, f"nodes.{rng.choice(FIELDS)}"])
        first, second = rng.sample([f"nodes.{rng.choice(FIELDS)}({name})", f"{other}({other_name})"], 2)
        return f"({first} {rng.choice('---+*')} {second})"


class RankDrawing(Drawing):
    """Has the jobs in place of the nodes."""

    def __init__(self, rng, compares):
        super().__init__(rng, False, compares)
        self.arrays = rng.choice([OF_JOBS, OF_JOBS, OF_OWNERS])

    def __getitem__(self, kind):
        if kind == "B":
            return self.rng.choice(["(now > 50)", "(len(jobs) > 3)", "(jobs.state.free('cpu').max() < 2000)"])
        return super().__getitem__(kind)

    def leaf(self, kind):
        name = repr(self.rng.choice(["cpu", "cpu", "gpu", "pods"]))
        if kind == "S":
            return self.rng.choice([self.rng.choice(OF_STATE).format(name=name), self["N"]])
        array = self.rng.choice(self.arrays).format(name=name)
        return {"A": array, "I": f"({array}.astype(int) + jobs.priority)", "M": f"({array} < 20)"}[kind]


def draw_source(rng, may_compare=False, is_rank=False):
    """Return the source of a function ``score``. Unless it ``may_compare`` nodes, it keeps the promise of ``per_node``."""
    compares = may_compare and rng.random() < 0.5
    drawing = RankDrawing(rng, compares) if is_rank else Drawing(rng, rng.random() < 0.15, compares)
    lines = ["scores = +{A}", *rng.choices(STATEMENTS, k=rng.choice([0, 0, 1, 2]))]
    lines.append("return " + rng.choice(["scores"] * 5 + ["scores + {I}", "scores > {X}"]))
    source = "def score(pod, nodes):\n" + "".join(f"    {drawing.fill(line)}\n" for line in lines)
    return source.replace("pod, nodes", "jobs, now").replace("nodes", "jobs") if is_rank else source


def function_of(source):
    scope = {"np": np}
    exec(source, scope)
    return scope["score"]
