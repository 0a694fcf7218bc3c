"""Sans-I/O implementations of HTTP/2, HPACK, SPDY and gRPC message framing."""
