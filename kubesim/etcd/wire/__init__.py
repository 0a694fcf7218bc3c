"""The encodings of etcd's messages, driven by a table instead of generated code.

``table`` lists the messages and their fields, and ``schema`` parses it. ``codec`` implements protobuf, and ``json_text`` the gateway's
JSON. ``plain`` encodes what members send to peers and write to disk.

In memory, a message is a dict keyed by etcd's field names, without the fields that have their default value. A KeyValue message may also be
a ``KeyValue`` record of the store.
"""
