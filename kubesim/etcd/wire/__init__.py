"""The encodings of etcd's messages, driven by a table and without generated code.

``table`` lists the messages and their fields, and ``schema`` parses it. ``codec`` is protobuf, ``json_text`` the gateway's JSON, and
``records`` converts to and from the store's request types. ``plain`` encodes what members send to peers and write to disk.

A message is a dict of its fields that are not at their defaults, by etcd's names. A KeyValue may also be a record of the store.
"""
