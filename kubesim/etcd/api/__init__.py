"""etcd's v3 API on one member, independent of any transport.

A unary call is a coroutine that takes a request message and returns a response message. A streaming call is an object.

- ``kv``, ``lease``, ``cluster``, ``maintenance``, ``auth`` and ``concurrency`` implement the services.
- ``range_stream``, ``watch_stream``, ``lease_stream`` and ``snapshot_stream`` implement the streaming calls.
- ``server`` maps method paths to handlers, and ``exchange`` is the interface that transports call.
- ``context`` has the state and helpers that all calls share, and ``calls`` runs coroutines without an event loop.
"""
