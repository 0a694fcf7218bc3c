"""HTTP/2, HPACK, SPDY and gRPC message framing, for kubesim's etcd and API servers.

These modules use no sockets ("sans-I/O"): the caller passes in the bytes that it receives, and sends the bytes that they produce.
"""
