"""Decode the API server's request bodies and encode its responses: content negotiation, JSON, YAML, protobuf and tables."""
