"""etcd's v3 API on one member, without sockets: a unary call is a coroutine from a message to a message, and a stream is an object.

- ``kv``, ``lease``, ``cluster``, ``maintenance``, ``auth``, ``concurrency``: the services.
- ``watch_stream``, ``lease_stream``, ``snapshot_stream``: the streaming calls.
- ``server``: the table of methods. ``exchange``: the interface to transports.
- ``context``: what all calls share. ``calls``: runs coroutines without an event loop.
"""
