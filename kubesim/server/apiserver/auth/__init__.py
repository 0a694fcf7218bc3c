"""Authentication, authorization, tokens and certificates for the HTTPS API server."""
