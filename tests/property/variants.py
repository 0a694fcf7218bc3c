"""Draw values that differ in one choice. Only such a pair reveals a field that a cache's key lacks, or a ranking's wrong last criterion."""

from kubesim.testing.generate.choices import ABSENT, MERGED, OneOf


class Variants:
    """Draws values from a ``template`` with choices. Each choice is stored under its path, so that changing one leaves all others alone."""

    def __init__(self, template, rng):
        self._template = template
        self._rng = rng
        self._indexes = {}
        self._reached = {}  # the choices of the present value: a field's name -> (path, number of alternatives)
        self.value = self._draw()

    def step(self):
        """Change one choice, and return the new value. Each field's name has the same chance, however many choices lie below it."""
        before = self.value
        while self.value == before:
            path, count = self._rng.choice(self._rng.choice(list(self._reached.values())))
            self._indexes[path] = self._rng.randrange(count)
            self.value = self._draw()
        return self.value

    def _draw(self):
        self._reached = {}
        return self._resolve(self._template, (), "")

    def _resolve(self, value, path, name):
        if isinstance(value, OneOf):
            if path not in self._indexes:
                self._indexes[path] = self._rng.randrange(len(value.values))
            self._reached.setdefault(name, []).append((path, len(value.values)))
            index = self._indexes[path]
            return self._resolve(value.values[index], (*path, index), name)
        if isinstance(value, dict):
            drawn = {key: self._resolve(each, (*path, key), key) for key, each in value.items()}
            fields = {key: each for key, each in drawn.items() if each is not ABSENT}
            merged = fields.pop(MERGED, {})
            return fields | merged
        if isinstance(value, list | tuple):
            items = [self._resolve(each, (*path, position), name) for position, each in enumerate(value)]
            return [each for each in items if each is not ABSENT]
        return value
