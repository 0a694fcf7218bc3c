"""The API server's outgoing HTTP requests, to webhooks and aggregated API servers."""
