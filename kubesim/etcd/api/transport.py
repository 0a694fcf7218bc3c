"""The two ends of a call: the transport's ``Sink``, and the API's ``Exchange``. ``exchange.py`` has the kinds of exchange."""

from typing import Protocol

from kubesim.etcd.wire.codec import Fields


class Sink(Protocol):
    """The transport's side of a call."""

    def send(self, message: Fields) -> None:
        """Send a message."""

    def end(self, error: Exception | None) -> None:
        """End the call, with an error or None."""

    def is_full(self) -> bool:
        """Whether the send buffer is full. The transport calls ``Exchange.resume`` once the buffer has drained."""


class Exchange:
    """A call in progress. The transport calls its methods."""

    def receive(self, message: Fields) -> None:
        """Handle a message from the client."""

    def half_close(self) -> None:
        """Handle the end of the client's messages."""

    def resume(self) -> None:
        """Continue sending, now that the sink's buffer has drained."""

    def close(self) -> None:
        """Abandon the call, because the client has disconnected or cancelled it."""
