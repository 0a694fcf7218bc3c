"""Draws in which any two optional fields meet on one object, and most objects have a near miss.

Each field has its own chance in a case, and is drawn independently of the others. So some cases are nearly plain, and in others the same
few fields meet on most objects. A *near miss* differs from another object in one field. The scheduler shares results between objects that
look alike, and only near misses show whether it tells them apart.
"""

from collections import defaultdict

SHARES = (0.1, 0.1, 0.7)  # of the fields that a case has beside its focus. With many, few Pods fit anywhere
CHANCES = (0.25, 0.7)
FOCUS_CHANCE = 0.7


def present(fields):
    return {name: value for name, value in fields.items() if value}


class FieldDraws:
    """The fields in ``focus`` are common in each case. They are those that one rule needs together."""

    def __init__(self, rng, focus=()):
        self.rng = rng
        share = rng.choice(SHARES)
        self.chances = defaultdict(lambda: rng.choice(CHANCES) * (rng.random() < share), dict.fromkeys(focus, FOCUS_CHANCE))

    def has(self, field, rarity=1):
        """Draw whether an object has a field. One that keeps most Pods out needs a higher ``rarity``."""
        return self.rng.random() * rarity < self.chances[field]

    def one_or_two(self, draw):
        return [draw() for _ in range(self.rng.choice([1, 1, 1, 2]))]

    def near_miss(self, old, other):
        """Return ``old``, with one field of ``other`` in which they differ."""
        names = [name for name in {**old, **other} if old.get(name) != other.get(name)]
        if not names:
            return old
        name = self.rng.choice(names)
        if name == "attributes":
            return present(old | {name: self.near_miss(old.get(name, {}), other.get(name, {}))})
        return present(old | {name: other.get(name)})

    def with_one_changed(self, items, change):
        index = self.rng.randrange(len(items))
        return [*items[:index], change(items[index]), *items[index + 1 :]]
