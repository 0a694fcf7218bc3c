"""A link in the chain of those that answer the apiserver's webhook calls."""

from typing import Any

from kubesim.apiserver.outside import Callables, Outside, Question
from kubesim.apiserver.server import ApiServer


class Interposed:
    """Takes the place of ``server.outside`` until ``close``. A subclass answers some calls, and passes the rest to ``others``."""

    def __init__(self, server: ApiServer) -> None:
        self.others: Outside = server.outside
        self._server: Any = server
        self._server.outside = self

    def __getattr__(self, name: str) -> Any:
        return getattr(self.others, name)

    @property
    def functions(self) -> Callables:
        """The Python functions that answer."""
        return self.others.functions

    def knows(self, question: Question) -> bool:
        """Whether a Python function answers."""
        return self.others.knows(question)

    def close(self) -> None:
        """Take this out of the chain."""
        holder, name = self._server, "outside"
        while getattr(holder, name) is not self:
            holder, name = getattr(holder, name), "others"
        setattr(holder, name, self.others)
