"""The compiled parts of ``kubesim.server``: HPACK, HTTP/2 and gRPC. They read bytes from outside, so every build checks their bounds."""
