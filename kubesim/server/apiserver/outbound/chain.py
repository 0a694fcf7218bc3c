"""A base class for chaining handlers of the apiserver's webhook calls."""

from typing import Any

from kubesim.apiserver.outside import Callables, Outside, Question
from kubesim.apiserver.server import ApiServer


class Interposed:
    """Replaces ``server.outside`` until ``close``. A subclass handles some calls and delegates the rest to ``others``."""

    def __init__(self, server: ApiServer) -> None:
        self.others: Outside = server.outside
        self._server: Any = server
        self._server.outside = self

    def __getattr__(self, name: str) -> Any:
        return getattr(self.others, name)

    @property
    def functions(self) -> Callables:
        """The registered Python handlers."""
        return self.others.functions

    def knows(self, question: Question) -> bool:
        """Whether a Python handler serves this request."""
        return self.others.knows(question)

    def close(self) -> None:
        """Take this out of the chain."""
        holder, name = self._server, "outside"
        while getattr(holder, name) is not self:
            holder, name = getattr(holder, name), "others"
        setattr(holder, name, self.others)
