"""The API server's routing table, and the discovery and OpenAPI documents that are built from it."""
