"""Random edits of a sample, for the fuzzers."""

import re

TOKEN = re.compile(r"\w+|\s+|.", re.DOTALL)
EDGES = [
    "0",
    "-1",
    "1e999",
    "9223372036854775807",
    "9" * 5000,
    "\\",
    "\\u",
    "\\ud800",
    "\\U99999999",
    "\\x",
    "\0",
    "²",
    "٣",
    "é",
    "\n",
    '""',
]


def mutate(rng, samples):
    """One of the samples with a few spans deleted, repeated, or replaced by spans of others."""
    is_text = isinstance(samples[0], str)
    split = TOKEN.findall if is_text else list
    parts = split(rng.choice(samples))
    for _ in range(rng.randint(1, 3)):
        start = rng.randint(0, len(parts))
        span = slice(start, start + rng.randint(0, 4))
        other = split(rng.choice(samples))
        edge = rng.choice(EDGES) if is_text else rng.randrange(256)
        repeats = 1500 if rng.random() < 0.03 and sum(len(str(part)) for part in parts[span]) < 50 else 2
        parts[span] = rng.choice([[], parts[span] * repeats, other[rng.randrange(len(other)) :][: rng.randint(1, 6)], [edge]])
    return "".join(parts) if is_text else bytes(parts)
